package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const (
	// expiryNotice is how long before its expiry a certificate causes warnings. ACME clients have renewed by then.
	expiryNotice = 14 * 24 * time.Hour

	expiryLogInterval = time.Hour
)

// A certificateWatch reports on the expiry of the certificates that the daemon uses. It is safe for concurrent use.
type certificateWatch struct {
	serving  func() *tls.Certificate // returns nil without TLS
	peerFile string                  // empty outside a cluster
	peerCA   time.Time
}

func newCertificateWatch(serving func() *tls.Certificate, peerDir string) *certificateWatch {
	c := &certificateWatch{serving: serving}
	if peerDir != "" {
		// A member reads its authorities only when it starts, but its own certificate for each connection.
		c.peerCA = earliestExpiry(readCertificates(filepath.Join(peerDir, "ca.crt")))
		c.peerFile = filepath.Join(peerDir, "tls.crt")
	}
	return c
}

// expiries returns the earliest expiry in each chain or bundle, by its role: serving, peer or peer_ca.
func (c *certificateWatch) expiries() map[string]time.Time {
	expiries := map[string]time.Time{"peer_ca": c.peerCA}
	if pair := c.serving(); pair != nil {
		expiries["serving"] = earliestExpiry(pair.Certificate)
	}
	if c.peerFile != "" {
		expiries["peer"] = earliestExpiry(readCertificates(c.peerFile))
	}
	maps.DeleteFunc(expiries, func(_ string, expiry time.Time) bool { return expiry.IsZero() })
	return expiries
}

var certificateRemedies = map[string]string{
	"serving": "replace --tls-cert and send SIGHUP",
	"peer":    "replace tls.crt in --peer-certs",
	"peer_ca": "replace ca.crt in --peer-certs and restart one member at a time",
}

// warnings returns a message for each certificate that has expired or is about to.
func (c *certificateWatch) warnings() []string {
	var warnings []string
	for role, expiry := range c.expiries() {
		remaining := time.Until(expiry)
		if remaining > expiryNotice {
			continue
		}
		verb := "expires"
		if remaining <= 0 {
			verb = "expired"
		}
		warnings = append(warnings, fmt.Sprintf("The %s certificate %s at %s; %s",
			role, verb, expiry.UTC().Format(time.RFC3339), certificateRemedies[role]))
	}
	slices.Sort(warnings)
	return warnings
}

func (c *certificateWatch) log() {
	for _, warning := range c.warnings() {
		slog.Warn(warning)
	}
}

// run logs the warnings periodically until ctx is done.
func (c *certificateWatch) run(ctx context.Context) {
	for {
		c.log()
		select {
		case <-time.After(expiryLogInterval):
		case <-ctx.Done():
			return
		}
	}
}

// readCertificates returns the blocks of a PEM file, or nil if it cannot be read. The code that uses the file reports
// such errors.
func readCertificates(path string) (blocks [][]byte) {
	rest, _ := os.ReadFile(path)
	for {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil {
			return blocks
		}
		blocks = append(blocks, block.Bytes)
	}
}

// earliestExpiry returns when the first of the DER-encoded certificates expires, or the zero time if none is valid DER.
func earliestExpiry(chain [][]byte) (earliest time.Time) {
	for _, der := range chain {
		certificate, err := x509.ParseCertificate(der)
		if err == nil && (earliest.IsZero() || certificate.NotAfter.Before(earliest)) {
			earliest = certificate.NotAfter
		}
	}
	return earliest
}
