package redistest

import "fmt"

// TLS names the PEM files that a server uses for client connections and replication. The plain port stays open for
// [Server.Do].
type TLS struct{ Cert, Key, CA string }

func (t *TLS) config(port int) string {
	return fmt.Sprintf("tls-port %d\ntls-cert-file %q\ntls-key-file %q\ntls-ca-cert-file %q\ntls-replication yes\n",
		port, t.Cert, t.Key, t.CA)
}
