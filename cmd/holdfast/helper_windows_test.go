package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/windows"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// ownConsoleEnv tells a test that no other process is attached to its console.
const ownConsoleEnv = "HOLDFAST_TEST_OWN_CONSOLE"

// Java cannot keep the helper off its console, so the helper gets every Ctrl-C that the application does.
func TestHelperSurvivesCtrlC(t *testing.T) {
	if os.Getenv(ownConsoleEnv) == "" {
		repeatOnOwnConsole(t)
		return
	}
	// Ctrl-C may have been disabled for the tests, and the helper would inherit that.
	windows.NewLazySystemDLL("kernel32.dll").NewProc("SetConsoleCtrlHandler").Call(0, 0)
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)

	helper := exec.CommandContext(t.Context(), binary, "--stdio")
	stdin, err := helper.StdinPipe()
	must(t, err)
	stdout, err := helper.StdoutPipe()
	must(t, err)
	must(t, helper.Start())
	lines := bufio.NewScanner(stdout)
	lines.Scan() // it is ready

	// One is not enough, because a program may catch the first for a graceful shutdown.
	for range 2 {
		must(t, windows.GenerateConsoleCtrlEvent(windows.CTRL_C_EVENT, 0))
		storetest.WaitFor(t, "Ctrl-C to arrive", func() bool { return len(interrupts) > 0 })
		<-interrupts
		testserver.Sleep(500 * time.Millisecond) // for the helper to get it too; without that, the test is merely weaker
	}

	fmt.Fprintln(stdin, `{"op":"close","client":1,"id":1}`)
	for !strings.Contains(lines.Text(), `"done"`) {
		if !lines.Scan() {
			t.Fatalf("the helper has exited: %v", helper.Wait())
		}
	}
	must(t, stdin.Close())
	must(t, helper.Wait())
}

// repeatOnOwnConsole runs the test in another process, whose Ctrl-C cannot reach "go test".
func repeatOnOwnConsole(t *testing.T) {
	test := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	test.Env = append(os.Environ(), ownConsoleEnv+"=1")
	test.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.CREATE_NO_WINDOW}
	if output, err := test.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}
