// Package proctest pauses, resumes and interrupts the child processes of tests on every platform.
package proctest
