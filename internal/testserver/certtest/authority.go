// Package certtest issues certificates for TLS tests.
package certtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Authority is a certificate authority that keeps PEM files in a directory. Its own certificate is in ca.crt.
type Authority struct {
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// New creates an authority in dir and writes NAME.crt and NAME.key for each name. The certificates are valid for a
// day, both for a server at 127.0.0.1 and for a client with the common name NAME.
func New(dir string, names ...string) (*Authority, error) {
	a := &Authority{dir: dir}
	for _, name := range append([]string{"ca"}, names...) {
		if err := a.issue(name); err != nil {
			return nil, err
		}
	}
	return a, nil
}

// File returns the path of a file in the authority's directory.
func (a *Authority) File(name string) string { return filepath.Join(a.dir, name) }

// issue writes NAME.crt and NAME.key. The first certificate is self-signed and signs the others.
func (a *Authority) issue(name string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: a.cert == nil, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if a.cert == nil {
		a.cert, a.key = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return errors.Join(a.write(name+".crt", "CERTIFICATE", der), a.write(name+".key", "PRIVATE KEY", keyDER))
}

func (a *Authority) write(file, blockType string, der []byte) error {
	return os.WriteFile(a.File(file), pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: der}), 0o600)
}
