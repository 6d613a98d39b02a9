package kubetest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Verbs are the permissions on Leases that package kubelock needs. Its tests check them against the Role it prints.
var Verbs = []string{"get", "list", "watch", "create", "patch", "delete"}

// User is a set of credentials for an API server.
type User struct {
	Addr   string // the server's "host:port"
	CAFile string // verifies the server's certificate, which is for 127.0.0.1

	Namespace, Name string
	Token           string // a bearer token
	Kubeconfig      string // the path of a file that contains all of the above

	Client *http.Client // trusts the server but sends no credentials
}

func newTransport(caFile string) (*http.Transport, error) {
	ca, err := os.ReadFile(caFile)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}, ForceAttemptHTTP2: true,
	}, err
}

// URL returns a store URL with the user's credentials and namespace.
func (u *User) URL() string { return "kubernetes://?kubeconfig=" + u.Kubeconfig }

// Via returns a copy of u, with a new kubeconfig, that connects to addr, such as that of a [testserver.Relay].
func (u *User) Via(addr string) (*User, error) {
	v := *u
	v.Addr, v.Kubeconfig = addr, filepath.Join(filepath.Dir(u.CAFile), "kubeconfig-"+rand.Text())
	return &v, os.WriteFile(v.Kubeconfig, fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q, tls-server-name: "127.0.0.1"}}]
contexts: [{name: test, context: {cluster: test, user: test, namespace: %q}}]
users: [{name: test, user: {token: %q}}]
`, "https://"+addr, v.CAFile, v.Namespace, v.Token), 0o600)
}

// Do sends a request with a YAML or JSON body and decodes the response into result, unless result is nil. PATCH is a
// server-side apply. Any status but 2xx is an error that includes the status line and the response.
func (u *User) Do(method, path, body string, result any) error {
	url := "https://" + u.Addr + path
	request, err := http.NewRequestWithContext(context.Background(), method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+u.Token)
	request.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/apply-patch+yaml")
		request.URL.RawQuery += "&fieldManager=kubetest&force=true"
	}
	response, err := u.Client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	data, err := io.ReadAll(response.Body)
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, data)
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(data, result)
}

// ServerReady reports whether the server is ready. It pauses after a failure, because frequent checks slow down a
// server that is starting.
func (u *User) ServerReady() bool {
	err := u.Do(http.MethodGet, "/readyz", "", nil)
	if err != nil {
		<-time.After(100 * time.Millisecond)
	}
	return err == nil
}

// AddUser creates a service account that has only the given verbs on the Leases of a namespace, and the namespace if
// necessary. It waits until the permissions are in effect. For an existing account, it replaces the permissions and
// issues another token. The receiver must be an administrator.
func (u *User) AddUser(namespace, name string, verbs ...string) (*User, error) {
	const rbac = "rbac.authorization.k8s.io/v1"
	core, roles := "/api/v1/namespaces/"+namespace, "/apis/"+rbac+"/namespaces/"+namespace
	apply := func(path, version, kind, fields string) error {
		header := fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: %q}\n", version, kind, filepath.Base(path))
		return u.Do(http.MethodPatch, path, header+fields, nil)
	}
	var issued struct{ Status struct{ Token string } }
	if err := errors.Join(
		apply(core, "v1", "Namespace", ""),
		apply(core+"/serviceaccounts/"+name, "v1", "ServiceAccount", ""),
		apply(roles+"/roles/"+name, rbac, "Role",
			"rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: ["+strings.Join(verbs, ",")+"]}]"),
		apply(roles+"/rolebindings/"+name, rbac, "RoleBinding",
			fmt.Sprintf("roleRef: {kind: Role, name: %q}\nsubjects: [{kind: ServiceAccount, name: %[1]q}]", name)),
		u.Do(http.MethodPost, core+"/serviceaccounts/"+name+"/token", "spec: {expirationSeconds: 86400}", &issued),
	); err != nil {
		return nil, err
	}
	added := *u
	added.Namespace, added.Name, added.Token = namespace, name, issued.Status.Token
	for _, verb := range verbs {
		if err := testserver.WaitFor("permission to "+verb, func() bool { return added.Can(verb) }); err != nil {
			return nil, err
		}
	}
	return added.Via(u.Addr)
}

// Can reports whether the user may use verb on the Leases of its namespace.
func (u *User) Can(verb string) bool {
	var review struct{ Status struct{ Allowed bool } }
	err := u.Do(http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", fmt.Sprintf(
		"spec: {resourceAttributes: {group: coordination.k8s.io, resource: leases, namespace: %q, verb: %s}}",
		u.Namespace, verb), &review)
	return err == nil && review.Status.Allowed
}
