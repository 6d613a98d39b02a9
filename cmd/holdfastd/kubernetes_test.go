//go:build integration

package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// A workload is a Deployment or a StatefulSet.
type workload struct {
	Spec struct {
		Replicas             int
		ServiceName          string
		Template             struct{ Spec object }
		VolumeClaimTemplates []struct{ Metadata struct{ Name string } }
	}
}

type podSpec struct {
	ServiceAccountName string
	Containers         []container
	Volumes            []struct {
		Name   string
		Secret struct{ SecretName string }
	}
}

type container struct {
	Args         []string
	VolumeMounts []struct{ Name, MountPath string }
	Ports        []struct {
		Name          string
		ContainerPort int
	}
	Env []struct {
		Name      string
		ValueFrom struct{ FieldRef struct{ FieldPath string } }
	}
	StartupProbe, LivenessProbe, ReadinessProbe probe
}

type probe struct {
	HTTPGet struct{ Scheme, Port, Path string }
}

// Like a kubelet, podClient does not verify certificates.
var podClient = &http.Client{
	Timeout: testserver.WaitTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}},
}

func (c *container) passes(p probe, ip string) bool {
	for _, port := range c.Ports {
		if get := p.HTTPGet; port.Name == get.Port {
			status, _ := readResponse(podClient.Get(fmt.Sprintf("%s://%s:%d%s", get.Scheme, ip, port.ContainerPort, get.Path)))
			return status == http.StatusOK
		}
	}
	return false
}

// A namespace stands in for the controllers and the kubelet, which the test API server lacks.
type namespace struct {
	t     *testing.T
	admin *kubetest.User
	name  string
}

func (n *namespace) create(apiVersion, resource, body string, result any) error {
	prefix := "/apis/"
	if apiVersion == "v1" {
		prefix = "/api/"
	}
	path := prefix + apiVersion + "/namespaces/" + n.name + "/" + resource + "?fieldValidation=Strict"
	return n.admin.Do(http.MethodPost, path, body, result)
}

// apply creates the objects in a manifest and returns the last one.
func (n *namespace) apply(file string) (last workload) {
	for document := range strings.SplitSeq(readFile(n.t, "../../deploy/kubernetes/"+file), "\n---\n") {
		var header struct{ APIVersion, Kind string }
		must(n.t, yaml.Unmarshal([]byte(document), &header))
		resource := strings.Replace(strings.ToLower(header.Kind)+"s", "policys", "policies", 1)
		must(n.t, n.create(header.APIVersion, resource, document, &last))
	}
	return last
}

// admit creates one of a workload's pods, because Pod Security is enforced only on pods.
func (n *namespace) admit(w workload) podSpec {
	spec := w.Spec.Template.Spec
	for _, claim := range w.Spec.VolumeClaimTemplates {
		volume := object{"name": claim.Metadata.Name, "persistentVolumeClaim": object{"claimName": "claim"}}
		spec["volumes"] = append(spec["volumes"].([]any), volume)
	}
	var pod struct{ Spec podSpec }
	create := func() error {
		body, _ := json.Marshal(object{"metadata": object{"generateName": "holdfastd-"}, "spec": spec})
		return n.create("v1", "pods", string(body), &pod)
	}
	must(n.t, create())
	delete(spec, "securityContext")
	if err := create(); !strings.Contains(fmt.Sprint(err), "violates PodSecurity") {
		n.t.Fatalf("creating a pod without a security context: got %v, want a Pod Security violation", err)
	}
	return pod.Spec
}

// kubeconfig returns a file with the credentials of a service account.
func (n *namespace) kubeconfig(account string) string {
	var issued struct{ Status struct{ Token string } }
	must(n.t, n.create("v1", "serviceaccounts/"+account+"/token", "spec: {}", &issued))
	credentials := *n.admin
	credentials.Namespace, credentials.Token = n.name, issued.Status.Token
	user, err := credentials.Via(n.admin.Addr)
	must(n.t, err)
	if n.name == "replicas" {
		waitFor(n.t, "the Role to take effect", func() bool { return user.Can("get") })
	}
	return user.Kubeconfig
}

// podIP returns a loopback address for a replica, so that each can use the ports in the manifest.
func podIP(replica int) string {
	return fmt.Sprintf("127.%d.%d.%d", 1+os.Getpid()/256%254, os.Getpid()%256, 1+replica)
}

// podArgs returns a replica's arguments, with local addresses and paths. secrets maps each Secret to a directory.
func podArgs(t *testing.T, w workload, pod podSpec, replica int, secrets map[string]string) []string {
	c := pod.Containers[0]
	args := strings.Join(c.Args, "\n")
	for _, variable := range c.Env {
		if variable.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			args = strings.ReplaceAll(args, "$("+variable.Name+")", fmt.Sprint("holdfastd-", replica))
		}
	}
	local := []string{"=:", "=" + podIP(replica) + ":"}
	for i := range w.Spec.Replicas {
		local = append(local, fmt.Sprintf("holdfastd-%d.%s", i, w.Spec.ServiceName), podIP(i))
	}
	volumes := map[string]string{}
	for _, volume := range pod.Volumes {
		if volumes[volume.Name] = secrets[volume.Secret.SecretName]; volumes[volume.Name] == "" {
			volumes[volume.Name] = newServer(t).Dir
		}
	}
	for _, mount := range c.VolumeMounts {
		local = append(local, mount.MountPath, volumes[mount.Name])
	}
	return strings.Split(strings.NewReplacer(local...).Replace(args), "\n")
}

// run starts a workload's daemons and waits until they pass their probes.
func (n *namespace) run(w workload, secrets map[string]string) (daemons []*testserver.Server) {
	pod := n.admit(w)
	c, kubeconfig := pod.Containers[0], n.kubeconfig(pod.ServiceAccountName)
	for i := range w.Spec.Replicas {
		args := podArgs(n.t, w, pod, i, secrets)
		d := newServer(n.t)
		d.Command = func() *exec.Cmd {
			cmd := daemonCommand(context.Background(), args...)
			cmd.Env = append(cmd.Env, "KUBECONFIG="+kubeconfig)
			return cmd
		}
		d.Ready = func() bool { return c.passes(c.StartupProbe, podIP(i)) && c.passes(c.LivenessProbe, podIP(i)) }
		must(n.t, d.Start())
		daemons = append(daemons, d)
	}
	for i := range daemons {
		waitFor(n.t, "the readiness probe", func() bool { return c.passes(c.ReadinessProbe, podIP(i)) })
	}
	return daemons
}

// callPod posts a request to a replica and checks its status. It retries while the store is unavailable.
func callPod(t *testing.T, replica int, secret string, want int, path string, request object) (lease wire.Lease) {
	t.Helper()
	data, _ := json.Marshal(request)
	url := "https://:" + secret + "@" + podIP(replica) + ":4653" + path
	var status int
	var body string
	waitFor(t, path, func() bool {
		status, body = readResponse(podClient.Post(url, "application/json", strings.NewReader(string(data))))
		return status != http.StatusServiceUnavailable
	})
	if status != want {
		t.Fatalf("POST %s: status %d, want %d: %s", path, status, want, body)
	}
	_ = json.Unmarshal([]byte(body), &lease)
	return lease
}

// The test API server has no network plugin, so the policy can only be read.
func TestNetworkPolicyAdmitsOnlyMembersToThePeerPorts(t *testing.T) {
	type selector struct{ MatchLabels map[string]string }
	var policy struct {
		Spec struct {
			PodSelector selector
			Ingress     []struct {
				From  []map[string]selector
				Ports []struct{ Port int }
			}
		}
	}
	var members struct{ Spec struct{ Selector selector } }
	for document := range strings.SplitSeq(readFile(t, "../../deploy/kubernetes/cluster.yaml"), "\n---\n") {
		if strings.Contains(document, "kind: NetworkPolicy") {
			must(t, yaml.Unmarshal([]byte(document), &policy))
		} else if strings.Contains(document, "kind: StatefulSet") {
			must(t, yaml.Unmarshal([]byte(document), &members))
		}
	}
	want := fmt.Sprintf("{%[1]v [{[] [{4653}]} {[map[podSelector:%[1]v]] [{4655} {4656}]}]}", members.Spec.Selector)
	if got := fmt.Sprint(policy.Spec); got != want {
		t.Errorf("the policy is %s, want %s", got, want)
	}
}

func TestKubernetesManifests(t *testing.T) {
	api, err := kubetest.Start()
	must(t, err)
	defer api.Close()

	tokens, peers := t.TempDir(), t.TempDir()
	secret := writeToken(t, tokens+"/tokens")
	must(t, daemonCommand(t.Context(), "certs", peers, "--peers", podIP(0)+","+podIP(1)+","+podIP(2)).Run())
	secrets := map[string]string{"holdfastd-tokens": tokens, "holdfastd-tls": newCertificates(t), "holdfastd-peers": peers}

	for _, name := range []string{"replicas", "cluster"} {
		t.Run(name, func(t *testing.T) {
			must(t, api.Admin.Do(http.MethodPost, "/api/v1/namespaces",
				"metadata: {name: "+name+", labels: {pod-security.kubernetes.io/enforce: restricted}}", nil))
			n := &namespace{t, api.Admin, name}
			n.apply("service.yaml")
			daemons := n.run(n.apply(name+".yaml"), secrets)

			request := object{"name": "a", "request_id": "first", "ttl_ms": time.Hour.Milliseconds()}
			callPod(t, 0, "", http.StatusUnauthorized, "/v1/acquire", request)
			lease := callPod(t, 0, secret, http.StatusOK, "/v1/acquire", request)
			daemons[0].Kill()
			callPod(t, 1, secret, http.StatusLocked, "/v1/acquire", object{"name": "a"})
			callPod(t, 1, secret, http.StatusOK, "/v1/renew", object{"id": lease.ID})
		})
	}
}
