//go:build linux

package sandbox

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// Host is a network namespace and the processes in it.
type Host struct {
	Name string
	IP   string
	Dir  string // the working directory of its processes, which survives Kill
	UID  int    // the user that its processes run as

	network  *Network
	services map[string]*service
}

type service struct {
	process *os.Process
	started time.Time
	exited  chan struct{}
}

func (h *Host) namespace() string { return "/run/netns/" + h.Name }

func (h *Host) command(argv []string) *exec.Cmd {
	flags := []string{"--net=" + h.namespace(), fmt.Sprint("--setuid=", h.UID), "--"}
	cmd := exec.Command("nsenter", slices.Concat(flags, argv)...)
	cmd.Dir = h.Dir
	return cmd
}

// Run runs a command on the host and waits for it to exit. An error includes the command's output.
func (h *Host) Run(argv ...string) error { return run(h.command(argv)) }

// Start runs a command in the background as the named service, unless that service is already running.
func (h *Host) Start(name string, argv ...string) error {
	if h.Running(name) {
		return nil
	}
	log, err := os.OpenFile(h.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	cmd := h.command(slices.Concat([]string{"env"}, h.network.Env, argv))
	cmd.Stdout, cmd.Stderr = log, log
	if err := errors.Join(cmd.Start(), log.Close()); err != nil {
		return err
	}
	s := &service{process: cmd.Process, started: time.Now(), exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the log has the reason
		close(s.exited)
	}()
	if h.services == nil {
		h.services = map[string]*service{}
	}
	h.services[name] = s
	return nil
}

// Running reports whether the named service has been started and has not exited.
func (h *Host) Running(name string) bool {
	s := h.services[name]
	return s != nil && s.process.Signal(syscall.Signal(0)) == nil
}

// Stop sends sig to every service, the most recently started first, and waits up to a minute for each to exit.
func (h *Host) Stop(sig syscall.Signal) error {
	newestFirst := func(a, b string) int { return h.services[b].started.Compare(h.services[a].started) }
	for _, name := range slices.SortedFunc(maps.Keys(h.services), newestFirst) {
		s := h.services[name]
		_ = s.process.Signal(sig) // it may have exited already
		select {
		case <-s.exited:
		case <-time.After(time.Minute):
			return fmt.Errorf("%s on %s is still running a minute after signal %d", name, h.Name, sig)
		}
	}
	return nil
}

// Kill terminates every process on the host with SIGKILL and waits for them to exit.
func (h *Host) Kill() {
	h.Pause() // so that no process reacts to the death of another
	for h.signalAll(syscall.SIGKILL) > 0 {
		<-time.After(10 * time.Millisecond)
	}
	for _, s := range h.services {
		<-s.exited
	}
	h.services = nil
	reapOrphans()
}

// reapOrphans collects the dead children of killed servers, which is the duty of a PID namespace's first process.
func reapOrphans() {
	for {
		if pid, _ := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 {
			return
		}
	}
}

// Killed reports whether no service has been started since the last call to Kill. It is false after a mere crash.
func (h *Host) Killed() bool { return h.services == nil }

// Pause stops every process on the host until [Network.Heal]. The kernel still acknowledges TCP packets for them.
func (h *Host) Pause() {
	h.signalAll(syscall.SIGSTOP)
	h.signalAll(syscall.SIGSTOP) // catches children forked during the first pass
}

// signalAll sends sig to every process on the host and returns their number. It identifies them by network namespace
// because PostgreSQL's backends leave their process group.
func (h *Host) signalAll(sig syscall.Signal) (count int) {
	for _, s := range h.services {
		_ = s.process.Signal(sig) // it may not have entered the namespace yet
	}
	namespace, _ := os.Stat(h.namespace())
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if ns, err := os.Stat("/proc/" + entry.Name() + "/ns/net"); err == nil && os.SameFile(ns, namespace) {
			_ = syscall.Kill(pid, sig)
			count++
		}
	}
	return count
}

// WriteFile creates or replaces a file in the host's directory.
func (h *Host) WriteFile(name, content string) error {
	return os.WriteFile(filepath.Join(h.Dir, name), []byte(content), 0o644)
}

// Log returns everything that the host's services have printed.
func (h *Host) Log() string {
	log, _ := os.ReadFile(h.logPath())
	return string(log)
}

func (h *Host) logPath() string { return filepath.Join(LogDir, h.Name+".log") }
