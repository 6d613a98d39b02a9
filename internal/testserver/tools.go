package testserver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// A Group is an argument of scripts/install-test-deps. Its methods find what that command installs, and their errors
// give the command.
type Group string

const (
	// All is everything that "make test-all" needs. Each store also has a group of its own, such as "redis".
	All Group = "all"

	// Matrix has the other versions of the servers.
	Matrix Group = "matrix"
)

// Tool returns the path of a file or directory under .tools.
func (g Group) Tool(name string) (string, error) {
	root, err := CheckoutRoot()
	if err != nil {
		return "", err
	}
	path := filepath.Join(root, ".tools", name)
	if _, err := os.Stat(path); err != nil {
		return "", g.Missing(path)
	}
	return path, nil
}

// Version is like Tool for the default version of a server. If the environment variable is set, it names another
// version, from [Matrix].
func (g Group) Version(name, variable string) (string, error) {
	if other := os.Getenv(variable); other != "" {
		return Matrix.Tool(other)
	}
	return g.Tool(name)
}

// Program returns the path of a program from a system package.
func (g Group) Program(name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	// Debian puts servers in a directory that is only on root's PATH.
	if path, err := exec.LookPath("/usr/sbin/" + name); err == nil {
		return path, nil
	}
	return "", g.Missing(name)
}

// Command is like [exec.Command] for the program that Program finds.
func (g Group) Command(name string, args ...string) *exec.Cmd {
	path, err := g.Program(name)
	if err != nil {
		return &exec.Cmd{Path: name, Err: err}
	}
	return exec.Command(path, args...)
}

// Missing returns the error for something in the group that is not installed.
func (g Group) Missing(what string) error {
	return fmt.Errorf("%s is not installed: run scripts/install-test-deps %s", what, g)
}

// CheckoutRoot returns the top directory of the checkout that contains the working directory.
func CheckoutRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.work")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("tests need the whole checkout: go.work not found in any parent directory")
}
