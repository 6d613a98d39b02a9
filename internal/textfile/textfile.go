// Package textfile reads the small files that a store's URL names, such as passwords and certificates.
package textfile

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"os"
)

// Read returns the content of a UTF-8 file without its byte order mark. The error for UTF-16, which Windows PowerShell
// writes by default, names the file and the remedy.
func Read(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if bytes.HasPrefix(text, []byte("\xff\xfe")) {
		return nil, fmt.Errorf("%s is in UTF-16; save it as UTF-8", path)
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), err
}

// KeyPair is like [tls.LoadX509KeyPair], but reads the files with [Read].
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
