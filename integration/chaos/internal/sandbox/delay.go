//go:build linux

package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A delayLine forwards one host's Ethernet frames between two TAP devices, after a delay. It stands in for netem,
// which many kernels lack.
//
//	host -- its own bridge -- near TAP .. this process .. far TAP -- br0
type delayLine struct {
	host      *Host
	near, far *os.File
}

// Delay adds roundTrip to every exchange between h and the rest of the network, half in each direction, until
// [Network.Heal]. Established connections continue.
func (n *Network) Delay(h *Host, roundTrip time.Duration) error {
	id := len(n.delays)
	near, err := openTAP(fmt.Sprint("near", id))
	if err != nil {
		return err
	}
	far, err := openTAP(fmt.Sprint("far", id))
	if err != nil {
		return errors.Join(err, near.Close())
	}
	n.delays = append(n.delays, delayLine{host: h, near: near, far: far})
	go forwardFrames(far, near, roundTrip/2)
	go forwardFrames(near, far, roundTrip/2)
	return shell(`
		ip link add "slow$2" up type bridge
		ip link set "near$2" txqueuelen 10000 master "slow$2" up
		ip link set "far$2" txqueuelen 10000 master br0 up
		ip link set "$1" master "slow$2"`,
		h.Name, fmt.Sprint(id))
}

// removeDelays reconnects the delayed hosts to br0. The frames in flight are lost, and TCP sends them again.
func (n *Network) removeDelays() error {
	var errs []error
	for id, line := range n.delays {
		err := shell(`ip link set "$1" master br0; ip link delete "slow$2"`, line.host.Name, fmt.Sprint(id))
		errs = append(errs, err, line.near.Close(), line.far.Close())
	}
	n.delays = nil
	return errors.Join(errs...)
}

// openTAP creates a TAP device, which exists until the file is closed. See Documentation/networking/tuntap.rst in the
// Linux sources.
func openTAP(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("create the TAP device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// forwardFrames copies frames from src to dst, in order and each after the delay, until src is closed.
func forwardFrames(dst, src *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	frames := make(chan frame, 100_000)
	defer close(frames)
	go func() {
		for f := range frames {
			<-time.After(time.Until(f.due))
			_, _ = dst.Write(f.data) // a frame may be lost, as on any network
		}
	}()
	buf := make([]byte, 1<<16)
	for {
		n, err := src.Read(buf)
		if err != nil {
			return
		}
		frames <- frame{bytes.Clone(buf[:n]), time.Now().Add(delay)}
	}
}
