package dsn

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

func wantProblem(t *testing.T, u *URL, want string) {
	t.Helper()
	if err := u.Err(); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) {
		t.Errorf("Err = %v, want ErrInvalid containing %q", err, want)
	}
}

func writeFile(t *testing.T, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A host that cannot be resolved would count as an outage.
func TestDamagedHostIsInvalid(t *testing.T) {
	for url, want := range map[string]string{
		"redis://localhost\r": "carriage return", "redis://localhost ": "space", `"redis://localhost"`: "quotes",
		"redis://$REDIS_HOST": "shell", "redis://a, b": "host 2",
	} {
		wantProblem(t, Parse(url, "6379", "redis"), want)
	}
}

func TestPasswordAsPeopleSaveIt(t *testing.T) {
	t.Setenv("SECRET", " s3cret \r\n")
	for _, query := range []string{"password_env=SECRET", "password_file=" + writeFile(t, "\ufeff s3cret \r\n")} {
		u := Parse("redis://host?"+query, "6379", "redis")
		if _, password, err := u.Credentials()(); password != " s3cret " || errors.Join(err, u.Err()) != nil {
			t.Errorf("%s gave %q, %v, %v", query, password, err, u.Err())
		}
	}
}

func TestUnusablePasswordFileIsNamed(t *testing.T) {
	for text, want := range map[string]string{"": " is empty", "\n": " is empty", "\xff\xfes\x00": " is in UTF-16"} {
		file := writeFile(t, text)
		u := Parse("redis://host?password_file="+file, "6379", "redis")
		u.Credentials()
		wantProblem(t, u, file+want)
	}
}

func TestDurationNeedsEveryUnit(t *testing.T) {
	for text, want := range map[string]time.Duration{"90": 90 * time.Second, "1.5": 1500 * time.Millisecond, "0": 0} {
		u := Parse("redis://host?grace="+text, "6379", "redis")
		if got := u.Duration("grace", time.Hour); got != want || u.Err() != nil {
			t.Errorf("%s gave %v, %v", text, got, u.Err())
		}
	}
	for _, text := range []string{"1h30", "1m30"} {
		u := Parse("redis://host?grace="+text, "6379", "redis")
		u.Grace()
		wantProblem(t, u, "grace="+text)
	}
}
