package embedded

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// peerTLS returns the mutual TLS settings for the files in dir, which are named as in a Kubernetes TLS secret. The
// certificate and key are read again for each new connection.
func peerTLS(dir string) transport.TLSInfo {
	return transport.TLSInfo{
		TrustedCAFile:  filepath.Join(dir, "ca.crt"),
		CertFile:       filepath.Join(dir, "tls.crt"),
		KeyFile:        filepath.Join(dir, "tls.key"),
		ClientCertAuth: true,

		// The signature proves membership. Matching the source address as well would fail behind NAT.
		SkipClientSANVerify: true,
	}
}

// loadCertificates returns the TLS configurations for dir, after checking that its certificate is for host.
func loadCertificates(dir, host string) (server, client *tls.Config, err error) {
	info := peerTLS(dir)
	pair, err := tls.LoadX509KeyPair(info.CertFile, info.KeyFile)
	if err != nil {
		return nil, nil, err
	}
	if err := pair.Leaf.VerifyHostname(host); err != nil {
		return nil, nil, err
	}
	if server, err = info.ServerConfig(); err != nil {
		return nil, nil, err
	}
	client, err = info.ClientConfig()
	return server, client, err
}

// newTemplate returns a certificate for the hosts in peers that is valid for ten years.
func newTemplate(name string, peers []string) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, peer := range peers {
		peer, err := parsePeer(peer)
		if err != nil {
			return nil, err
		}
		if ip := net.ParseIP(hostOf(peer)); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, hostOf(peer))
		}
	}
	return template, nil
}

// UpdateCertificate replaces tls.crt in a directory from [WriteCertificates] with a certificate for the hosts in peers.
// The key and ca.crt stay the same, so running members accept it.
func UpdateCertificate(dir string, peers []string) error {
	template, err := newTemplate("holdfastd member", peers)
	if err != nil {
		return err
	}
	files := peerTLS(dir)
	ca, err := tls.LoadX509KeyPair(files.TrustedCAFile, files.KeyFile)
	if err != nil {
		return fmt.Errorf("tls.key must be the key of the first certificate in ca.crt: %w", err)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	if err != nil {
		return err
	}
	encoded := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if err := os.WriteFile(files.CertFile+".new", encoded, 0o600); err != nil {
		return err
	}
	return os.Rename(files.CertFile+".new", files.CertFile) // a running member may read it at any time
}

// WriteCertificates fills dir with a key and a self-signed certificate for all members to share. The certificate is
// valid for ten years, for the hosts in peers. WriteCertificates fails if dir is not empty.
func WriteCertificates(dir string, peers []string) error {
	template, err := newTemplate("holdfastd cluster", peers)
	if err != nil {
		return err
	}
	template.IsCA = true // see UpdateCertificate
	template.BasicConstraintsValid = true
	template.KeyUsage |= x509.KeyUsageCertSign
	if entries, _ := os.ReadDir(dir); len(entries) > 0 {
		return fmt.Errorf("%s is not empty: choose another directory, or pass --update to change the hosts", dir)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	certDER, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr, os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	write := func(path, blockType string, der []byte) error {
		return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: der}), 0o600)
	}
	files := peerTLS(dir)
	return errors.Join(
		write(files.TrustedCAFile, "CERTIFICATE", certDER),
		write(files.CertFile, "CERTIFICATE", certDER),
		write(files.KeyFile, "PRIVATE KEY", keyDER),
	)
}
