package memcachelock

import (
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestConnectionLimitIsUnavailable(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				fmt.Fprint(conn, "ERROR Too many open connections\r\n")
				io.Copy(io.Discard, conn)
			}()
		}
	}()

	for _, prefix := range []string{"memcached://", "memcached://user:password@"} {
		url := prefix + listener.Addr().String()
		if _, err := OpenStore(t.Context(), url); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("OpenStore(%q) = %v, want ErrUnavailable", url, err)
		}
	}
}
