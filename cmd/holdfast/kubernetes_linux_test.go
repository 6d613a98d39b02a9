//go:build integration

package main

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
)

func TestKubernetes(t *testing.T) {
	t.Parallel()
	cluster, err := kubetest.Start()
	must(t, err)
	t.Cleanup(cluster.Close)
	for name, test := range map[string]func(*env, *kubetest.Server){
		"Handles": func(e *env, _ *kubetest.Server) { testHandles(e) },
		"Schema":  testKubernetesSchema,
		"Break":   func(e *env, _ *kubetest.Server) { testBreakWithWaiter(e) },
		"Cron":    func(e *env, _ *kubetest.Server) { testCronAfterExpiry(e) },
		"Pod":     testKubernetesPod,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(&env{t, cluster.URL(), t.TempDir()}, cluster)
		})
	}
}

func testKubernetesSchema(e *env, cluster *kubetest.Server) {
	user, err := cluster.Admin.AddUser("schema", "holdfast", "get", "list", "watch", "create")
	must(e.T, err)
	e.store = user.URL()
	e.start("run", "L", "--", "true").wantExit(69, "no permission to patch, delete leases", "holdfast schema")
	role := e.start("schema", "--store", "kubernetes://").wantExit(0)
	const path = "/apis/rbac.authorization.k8s.io/v1/namespaces/schema/roles/holdfast"
	must(e.T, cluster.Admin.Do(http.MethodPut, path, role, nil))
	e.waitFor("the Role to take effect", func() bool { return user.Can("patch") })
	e.start("doctor").wantExit(0, "kubernetes", "namespace schema", "class     consensus")

	manifest, err := os.ReadFile("../../deploy/kubernetes/replicas.yaml")
	must(e.T, err)
	if _, rules, _ := strings.Cut(role, "\nrules:"); !strings.Contains(string(manifest), "\nrules:"+rules+"---") {
		e.Errorf("the daemon's Role differs from these rules:%s", rules)
	}
}

func testBreakWithWaiter(e *env) {
	holder, token, _ := e.hold("--ttl", "10s", "deploy")
	e.start("ls").wantExit(0, "deploy ", "web1/job[77]")
	e.start("run", "--wait", "0", "deploy", "--", "true").wantExit(75, "deploy is held by web1/job[77]")
	waiter := e.start("run", "deploy", "--", "echo", "ran")
	e.start("break", "deploy", "--token", token).wantExit(0)
	waiter.wantExit(0, "ran")
	holder.wantExit(77)
}

func testCronAfterExpiry(e *env) {
	e.start("cron", "--at-least", "1h", "hourly", "--", "echo", "ran").wantExit(0, "ran")
	e.start("cron", "hourly", "--", "echo", "ran").wantExit(0, "; skipped")

	e.start("acquire", "--ttl", "3s", "abandoned").wantExit(0)
	for range 2 { // after an expiry, and after a minimum hold time
		e.waitFor("the next run", func() bool {
			return e.launch("sh", "-c", "sleep 0.5; holdfast cron --at-least 1s abandoned -- echo ran").wantExit(0) == "ran\n"
		})
	}
}

// testKubernetesPod gives each candidate the files and variables that a kubelet would, in a private mount namespace.
func testKubernetesPod(e *env, cluster *kubetest.Server) {
	user, err := cluster.Admin.AddUser("shop", "app", kubetest.Verbs...)
	must(e.T, err)
	startPod := func() *process {
		return e.launch("unshare", "--mount", "sh", "-ec", `mount -n -t tmpfs tmpfs /var/run
			mkdir -p $0; cp "$1" $0/ca.crt; printf $2 >$0/token; printf shop >$0/namespace
			export HOME=$PWD KUBECONFIG= KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT=$3
			exec holdfast elect --store kubernetes:// billing -- \
				sh -c 'trap "exit 0" TERM; echo leads; while :; do sleep 0.05; done'`,
			"/var/run/secrets/kubernetes.io/serviceaccount", user.CAFile, user.Token, fmt.Sprint(cluster.Port))
	}
	first := startPod()
	first.waitForOutput("leads")
	second := startPod()
	e.waitFor("the second candidate", func() bool {
		show := e.launch("env", "KUBECONFIG="+user.Kubeconfig,
			"holdfast", "show", "--json", "--store", "kubernetes://", "leader/billing")
		return strings.Count(show.wantExit(0), `"label"`) == 2
	})
	if strings.Contains(second.text(), "leads") {
		e.Error("both candidates lead")
	}
	_ = first.Process.Signal(syscall.SIGTERM)
	first.wantExit(0)
	second.waitForOutput("leads")
}
