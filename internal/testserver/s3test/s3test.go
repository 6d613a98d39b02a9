// Package s3test runs MinIO servers for tests, on free loopback ports.
package s3test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "s3"

// Every server has this bucket and this administrator.
const (
	Bucket     = "locks"
	RootKey    = "holdfast-root"
	RootSecret = "holdfast-root-secret"
)

// Isolate keeps the AWS SDK, in this process and its later children, from reading the user's configuration and from
// looking for credentials on the network. Start and Prepare call it.
var Isolate = sync.OnceFunc(func() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			_ = os.Unsetenv(name)
		}
	}
	_ = os.Setenv("AWS_CONFIG_FILE", os.DevNull)
	_ = os.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	_ = os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
})

// Server is a MinIO server with one drive. It keeps its data on Restart.
type Server struct{ *testserver.Server }

// Start starts a server with additional "NAME=value" environment variables, and waits until it is ready.
func Start(env ...string) (*Server, error) {
	s, err := testserver.NewServer("s3test")
	if err != nil {
		return nil, err
	}
	command, err := Prepare(s.Dir, env...)
	if err == nil {
		s.Command = func() *exec.Cmd { return exec.Command(command[0], append(command[1:], "--address="+s.Addr())...) }
		s.Ready = func() bool { return Ready(s.Addr()) == nil }
		err = s.Start()
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("start MinIO: %w", err)
	}
	return &Server{s}, nil
}

// Prepare creates the bucket in dir, and returns the command line for a server that uses it, except for --address.
func Prepare(dir string, env ...string) ([]string, error) {
	Isolate()
	minio, err := group.Tool("minio-2025.01/bin/minio")
	data := filepath.Join(dir, "data")
	command := append([]string{
		"env", "-i", "HOME=" + dir, "MINIO_ROOT_USER=" + RootKey, "MINIO_ROOT_PASSWORD=" + RootSecret,
		"MINIO_BROWSER=off", "MINIO_UPDATE=off",
		"MINIO_API_REQUESTS_MAX=10000",   // the default depends on the machine's free memory
		"_MINIO_SCANNER=off", "GOGC=400", // both save CPU time
	}, env...)
	command = append(command, minio, "server", data, "--quiet", "--certs-dir="+filepath.Join(dir, "certs"))
	return command, errors.Join(err, os.MkdirAll(filepath.Join(data, Bucket), 0o700))
}

var client = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// Ready returns nil if the server at addr has loaded its buckets and users.
func Ready(addr string) error {
	url := "http://" + addr + "/minio/health/cluster"
	request, err := http.NewRequestWithContext(context.Background(), http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

// URL returns the administrator's store URL.
func (s *Server) URL() string { return URL(s.Addr(), RootKey, RootSecret) }

// URL returns a user's store URL for the prefix "holdfast" on the server at addr.
func URL(addr, key, secret string) string {
	return "s3://" + key + ":" + secret + "@" + Bucket + "/holdfast?endpoint=http://" + addr
}

// Admin runs MinIO's client as the administrator of the server at addr, whose alias is "local", and returns its output.
func Admin(addr, stdin string, args ...string) (string, error) {
	mc, err := group.Tool("minio-2025.01/bin/mc")
	if err != nil {
		return "", err
	}
	home, err := testserver.TempDir("mc")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(home) //nolint:errcheck // temporary
	cmd := exec.Command(mc, append([]string{"--quiet", "--config-dir=" + home}, args...)...)
	cmd.Env = []string{"HOME=" + home, "MC_UPDATE=off", "MC_HOST_local=http://" + RootKey + ":" + RootSecret + "@" + addr}
	cmd.Stdin = strings.NewReader(stdin)
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("mc %s: %w: %s", strings.Join(args, " "), err, output)
	}
	return string(output), nil
}

// AddUser creates a user that has only the given IAM policy. The secret needs at least 8 characters.
func AddUser(addr, key, secret, policy string) error {
	if _, err := Admin(addr, policy, "admin", "policy", "create", "local", key, "/dev/stdin"); err != nil {
		return err
	}
	if _, err := Admin(addr, "", "admin", "user", "add", "local", key, secret); err != nil {
		return err
	}
	_, err := Admin(addr, "", "admin", "policy", "attach", "local", key, "--user="+key)
	return err
}
