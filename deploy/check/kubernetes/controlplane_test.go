//go:build linux

package kubernetes_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/starling-db/starling/internal/spawn"
)

// controlPlane is a real Kubernetes control plane on loopback, with RBAC, built from the versions
// in ../controlplane. All tests share it, each with a namespace of its own.
type controlPlane struct {
	dir       string
	toolDir   string
	addr      string // host:port of the API server
	api       *coreclient.CoreV1Client
	processes []*spawn.Process
}

// zoneByMachine maps the Kubernetes nodes to their zones.
var zoneByMachine = map[string]string{"a1": "a", "a2": "a", "b1": "b", "b2": "b", "c1": "c", "c2": "c"}

var (
	sharedPlane controlPlane
	startPlane  = sync.OnceValue(sharedPlane.start)
)

func TestMain(m *testing.M) {
	var err error
	if sharedPlane.dir, err = os.MkdirTemp("", "starling-kubernetes-"); err != nil {
		log.Fatal(err)
	}
	code := m.Run()
	for _, p := range sharedPlane.processes {
		p.Kill()
	}
	if err := os.RemoveAll(sharedPlane.dir); err != nil {
		log.Print(err)
	}
	os.Exit(code)
}

func (p *controlPlane) path(name string) string { return filepath.Join(p.dir, name) }

func (p *controlPlane) toolPath(name string) string { return filepath.Join(p.toolDir, name) }

// build compiles the tools into the user's cache directory, unless they are up to date. The first
// build takes about 15 CPU-minutes.
func (p *controlPlane) build() error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	p.toolDir = filepath.Join(cache, "starling-controlplane")
	version, err := exec.Command("go", "list", "-C", "../controlplane", "-m", "-f", "{{.Version}}",
		"k8s.io/kubernetes").Output()
	if err != nil {
		return err
	}
	cmd := exec.Command("go", "build", "-C", "../controlplane", "-buildvcs=false", "-o", p.toolDir+"/",
		"-ldflags=-s -X k8s.io/component-base/version.gitVersion="+strings.TrimSpace(string(version)), "tool")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("failed to build the control plane: %w\n%s", err, out)
	}
	return nil
}

func (p *controlPlane) startProcess(name string, args ...string) error {
	process := &spawn.Process{Name: name, Binary: p.toolPath(name), Args: args, LogFile: p.path(name + ".log")}
	p.processes = append(p.processes, process)
	return process.Start()
}

func (p *controlPlane) start() error {
	if err := p.build(); err != nil {
		return err
	}
	addrs, err := spawn.FreeAddrs(3)
	if err != nil {
		return err
	}
	p.addr = addrs[0]
	_, port, _ := net.SplitHostPort(p.addr)
	etcd, etcdPeer, token := "http://"+addrs[1], "http://"+addrs[2], rand.Text()
	ca, key, kubeconfig := p.path("apiserver.crt"), p.path("accounts.key"), "--kubeconfig="+p.path("kubeconfig")
	if err := errors.Join(
		p.writeCredentials(token),
		// The etcd binary is called "server", after its Go package.
		p.startProcess("server", "--data-dir="+p.path("etcd"), "--unsafe-no-fsync", "--listen-client-urls="+etcd,
			"--advertise-client-urls="+etcd, "--listen-peer-urls="+etcdPeer,
			"--initial-advertise-peer-urls="+etcdPeer, "--initial-cluster=default="+etcdPeer),
		p.startProcess("kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", "--secure-port="+port,
			"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--cert-dir="+p.dir,
			"--token-auth-file="+p.path("tokens"), "--authorization-mode=RBAC",
			"--service-account-key-file="+key, "--service-account-signing-key-file="+key,
			"--service-account-issuer=https://kubernetes.default.svc", "--service-cluster-ip-range=10.96.0.0/16",
			"--disable-admission-plugins=TaintNodesByCondition"),
	); err != nil {
		return err
	}
	config := &rest.Config{
		Host: "https://" + p.addr, BearerToken: token, TLSClientConfig: rest.TLSClientConfig{CAFile: ca}, QPS: -1,
	}
	for deadline := time.Now().Add(3 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		if p.api, err = coreclient.NewForConfig(config); err == nil {
			err = p.api.RESTClient().Get().AbsPath("/readyz").Do(context.Background()).Error()
		}
		if err == nil {
			break
		}
		if apiserver := p.processes[1]; time.Now().After(deadline) || !apiserver.Running() {
			return fmt.Errorf("the API server did not start: %w\n%s", err, apiserver.Tail(20))
		}
	}
	return errors.Join(
		p.addMachines(),
		p.startProcess("kube-scheduler", kubeconfig, "--leader-elect=false", "--secure-port=0"),
		// The feature gate selects the rolling update of Kubernetes 1.36 and earlier, which is less safe.
		p.startProcess("kube-controller-manager", kubeconfig, "--leader-elect=false",
			"--secure-port=0", "--root-ca-file="+ca,
			"--feature-gates=MaxUnavailableStatefulSet=false", "--pvclaimbinder-sync-period=1s",
			"--controllers=statefulset,deployment,replicaset,job,disruption,garbagecollector,serviceaccount,"+
				"root-ca-cert-publisher,persistentvolume-binder"),
	)
}

// writeCredentials writes the administrator's token and kubeconfig, and the key that signs the
// tokens of service accounts.
func (p *controlPlane) writeCredentials(token string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.MarshalECPrivateKey(key)
	return errors.Join(err,
		os.WriteFile(p.path("accounts.key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600),
		os.WriteFile(p.path("tokens"), []byte(token+",admin,admin,system:masters\n"), 0o600),
		os.WriteFile(p.path("kubeconfig"), fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: test,
  clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: %q}}],
  users: [{name: test, user: {token: %q}}], contexts: [{name: test, context: {cluster: test, user: test}}]}
`, p.addr, p.path("apiserver.crt"), token), 0o600))
}

func (p *controlPlane) addMachines() error {
	capacity := corev1.ResourceList{
		"cpu": resource.MustParse("1000"), "memory": resource.MustParse("1000Gi"), "pods": resource.MustParse("1000"),
	}
	for name, zone := range zoneByMachine {
		labels := map[string]string{corev1.LabelHostname: name, corev1.LabelTopologyZone: zone}
		_, err := p.api.Nodes().Create(context.Background(), &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels},
			Status:     corev1.NodeStatus{Capacity: capacity, Allocatable: capacity},
		}, metav1.CreateOptions{})
		if err != nil {
			return err
		}
	}
	return nil
}
