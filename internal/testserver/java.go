package testserver

import "os/exec"

// Java returns a command that runs a JVM tuned for a short-lived server: a small heap, only the fast JIT compiler,
// and no bytecode verification. Flags in args take precedence.
func (g Group) Java(args ...string) *exec.Cmd {
	return g.Command("java", append([]string{
		"-Xms64m", "-Xmx192m", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-XX:TieredStopAtLevel=1",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
	}, args...)...)
}
