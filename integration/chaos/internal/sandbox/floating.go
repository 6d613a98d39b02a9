//go:build linux

package sandbox

import (
	"errors"
	"fmt"
)

// FloatingIP is an address that belongs to no host. [Network.Float] decides where it leads.
const FloatingIP = "192.0.2.253"

// Float makes new connections to [FloatingIP] reach h at once, from every host. Existing connections are unaffected, as
// after a change to a DNS record.
func (n *Network) Float(h *Host) error {
	n.floatingTo = h
	errs := []error{shell(`nft "$1"`, floatRule(h))}
	for _, source := range n.hosts {
		errs = append(errs, source.Run("nft", floatRule(h)))
	}
	return errors.Join(errs...)
}

// floatRule returns the nftables commands that replace a namespace's translation of [FloatingIP] in one transaction.
func floatRule(to *Host) string {
	return fmt.Sprintf("add table ip floating; "+
		"add chain ip floating output { type nat hook output priority -100; }; "+
		"flush chain ip floating output; "+
		"add rule ip floating output ip daddr %s dnat to %s", FloatingIP, to.IP)
}
