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
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// controlPlane is a real Kubernetes control plane with RBAC.
type controlPlane struct {
	name, dir                 string
	ip, serviceCIDR           string
	apiFlags, controllerFlags []string

	addr      string // host:port of the API server
	token     string // of the administrator
	api       *coreclient.CoreV1Client
	processes []*spawn.Process
}

// sharedPlane serves the tests that model the kubelets, each in a namespace of its own.
var sharedPlane = controlPlane{
	name: "test", ip: "127.0.0.1", serviceCIDR: "10.96.0.0/16",
	apiFlags: []string{"--endpoint-reconciler-type=none", "--disable-admission-plugins=TaintNodesByCondition"},
	controllerFlags: []string{
		// The feature gate selects the rolling update of Kubernetes 1.36 and earlier, which is less safe.
		"--feature-gates=MaxUnavailableStatefulSet=false",
		"--controllers=statefulset,deployment,replicaset,job,disruption,garbagecollector,serviceaccount," +
			"root-ca-cert-publisher,persistentvolume-binder",
	},
}

// zoneByMachine maps the Kubernetes nodes of sharedPlane to their zones.
var zoneByMachine = map[string]string{"a1": "a", "a2": "a", "b1": "b", "b2": "b", "c1": "c", "c2": "c"}

var startPlane = sync.OnceValue(func() error {
	if err := buildTools(); err != nil {
		return err
	}
	sharedPlane.dir = buildDir
	if err := sharedPlane.start(); err != nil {
		return err
	}
	return sharedPlane.addMachines()
})

func (p *controlPlane) path(name string) string { return filepath.Join(p.dir, name) }

func (p *controlPlane) stop() {
	for _, process := range p.processes {
		process.Kill()
	}
}

func (p *controlPlane) startProcess(name string, args ...string) error {
	process := &spawn.Process{Name: name, Binary: toolPath(name), Args: args, LogFile: p.path(name + ".log")}
	p.processes = append(p.processes, process)
	return process.Start()
}

func (p *controlPlane) start() error {
	addrs, err := spawn.FreeAddrs(3)
	if err != nil {
		return err
	}
	_, port, _ := net.SplitHostPort(addrs[0])
	p.addr, p.token = net.JoinHostPort(p.ip, port), rand.Text()
	etcd, etcdPeer := "http://"+addrs[1], "http://"+addrs[2]
	ca, key, configFlag := p.path("apiserver.crt"), p.path("accounts.key"), "--kubeconfig="+p.path("kubeconfig")
	if err := errors.Join(
		p.writeCredentials(),
		// The etcd binary is called "server", after its Go package.
		p.startProcess("server", "--data-dir="+p.path("etcd"), "--unsafe-no-fsync", "--listen-client-urls="+etcd,
			"--advertise-client-urls="+etcd, "--listen-peer-urls="+etcdPeer,
			"--initial-advertise-peer-urls="+etcdPeer, "--initial-cluster=default="+etcdPeer),
		p.startProcess("kube-apiserver", append(p.apiFlags, "--etcd-servers="+etcd, "--bind-address="+p.ip,
			"--secure-port="+port, "--advertise-address="+p.ip, "--cert-dir="+p.dir,
			"--token-auth-file="+p.path("tokens"), "--authorization-mode=RBAC",
			"--service-account-key-file="+key, "--service-account-signing-key-file="+key,
			"--service-account-issuer=https://kubernetes.default.svc", "--service-cluster-ip-range="+p.serviceCIDR)...),
	); err != nil {
		return err
	}
	config := &rest.Config{
		Host: "https://" + p.addr, BearerToken: p.token, TLSClientConfig: rest.TLSClientConfig{CAFile: ca}, QPS: -1,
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
		p.startProcess("kube-scheduler", configFlag, "--leader-elect=false", "--secure-port=0"),
		p.startProcess("kube-controller-manager", append(p.controllerFlags, configFlag, "--leader-elect=false",
			"--secure-port=0", "--root-ca-file="+ca, "--pvclaimbinder-sync-period=1s",
			"--flex-volume-plugin-dir="+p.path("plugins"))...),
	)
}

// writeCredentials writes the administrator's token and kubeconfig, and the key that signs the
// tokens of service accounts.
func (p *controlPlane) writeCredentials() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.MarshalECPrivateKey(key)
	return errors.Join(err,
		os.WriteFile(p.path("accounts.key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600),
		os.WriteFile(p.path("tokens"), []byte(p.token+",admin,admin,system:masters\n"), 0o600),
		os.WriteFile(p.path("kubeconfig"), kubeconfig("default", p), 0o600))
}

// kubeconfig returns a file with one context for each control plane. The first one is current.
func kubeconfig(namespace string, planes ...*controlPlane) []byte {
	var clusters, users, contexts string
	for _, p := range planes {
		clusters += fmt.Sprintf(`{name: %s, cluster: {server: "https://%s", certificate-authority: %q}},`,
			p.name, p.addr, p.path("apiserver.crt"))
		users += fmt.Sprintf("{name: %s, user: {token: %q}},", p.name, p.token)
		contexts += fmt.Sprintf("{name: %[1]s, context: {cluster: %[1]s, user: %[1]s, namespace: %s}},", p.name, namespace)
	}
	return fmt.Appendf(nil, "apiVersion: v1\nkind: Config\ncurrent-context: %s\nclusters: [%s]\nusers: [%s]\ncontexts: [%s]\n",
		planes[0].name, clusters, users, contexts)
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
