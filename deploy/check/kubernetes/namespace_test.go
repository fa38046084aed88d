//go:build linux

package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

// namespace is a Kubernetes namespace with one release named starling. It models the parts of a
// cluster that need machines: the kubelets, a volume provisioner, DNS and the Service for clients.
// Network policies are not enforced.
type namespace struct {
	operator
	name   string
	subnet string            // the first three bytes of the loopback addresses
	images map[string]string // paths of the executables, by image name
	wg     sync.WaitGroup

	mu            sync.Mutex
	sandboxes     map[types.UID]*sandbox // includes those of deleted pods
	blockedPrefix string                 // name prefix of the pods that may not start
	minReady      int                    // fewest ready nodes since watchAvailability
}

var namespaceCount atomic.Int32

func newNamespace(t *testing.T) *namespace {
	t.Helper()
	long.Test(t)
	t.Parallel()
	if err := startPlane(); err != nil {
		t.Fatal(err)
	}
	n := namespaceCount.Add(1)
	ns := &namespace{
		name: fmt.Sprint("test-", n), subnet: fmt.Sprintf("127.%d.%d", 64+os.Getpid()%128, n),
		images: imageBinaries(t), sandboxes: map[types.UID]*sandbox{},
	}
	ns.operator = operator{t: t, dir: t.TempDir(), serviceIP: ns.subnet + ".1"}
	ns.useContexts(ns.name, &sharedPlane)
	_, err := sharedPlane.api.Namespaces().Create(t.Context(),
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: ns.name}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(func() {
		if t.Failed() {
			ns.logPods()
		}
		stop()
		ns.wg.Wait()
	})
	ns.proxyServicePort(ctx, "7400")
	ns.proxyServicePort(ctx, "7403")
	ns.wg.Go(func() {
		for workers.Sleep(ctx, 250*time.Millisecond) {
			if err := errors.Join(ns.provisionVolumes(ctx), ns.syncPods(ctx)); err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	})
	return ns
}

// provisionVolumes creates a volume for each claim that has none.
func (ns *namespace) provisionVolumes(ctx context.Context) error {
	claims, err := sharedPlane.api.PersistentVolumeClaims(ns.name).List(ctx, metav1.ListOptions{})
	for _, c := range claims.Items {
		if c.Spec.VolumeName != "" {
			continue
		}
		_, err := sharedPlane.api.PersistentVolumes().Create(ctx, &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: string(c.UID)},
			Spec: corev1.PersistentVolumeSpec{
				Capacity: c.Spec.Resources.Requests, AccessModes: c.Spec.AccessModes,
				ClaimRef:               &corev1.ObjectReference{Namespace: ns.name, Name: c.Name, UID: c.UID},
				PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/data"}},
			},
		}, metav1.CreateOptions{})
		if err != nil && !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	return err
}

// syncPods starts a sandbox for each newly scheduled pod, and terminates those of deleted pods.
func (ns *namespace) syncPods(ctx context.Context) error {
	pods, err := sharedPlane.api.Pods(ns.name).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	ns.update(func() {
		live := map[types.UID]bool{}
		for _, p := range pods.Items {
			live[p.UID] = p.DeletionTimestamp == nil
			if ns.sandboxes[p.UID] == nil && p.Spec.NodeName != "" {
				podCtx, terminate := context.WithCancel(ctx)
				s := &sandbox{ns: ns, pod: &p, ip: fmt.Sprint(ns.subnet, ".", 2+len(ns.sandboxes)), terminate: terminate}
				ns.sandboxes[p.UID] = s
				ns.wg.Go(func() { s.run(podCtx) })
			}
		}
		for uid, s := range ns.sandboxes {
			if s.terminating = !live[uid]; s.terminating {
				s.terminate()
			}
		}
	})
	return nil
}

// update calls f with ns.mu held, and then records how many nodes are ready.
func (ns *namespace) update(f func()) {
	ns.mu.Lock()
	defer ns.mu.Unlock()
	f()
	ns.minReady = min(ns.minReady, len(ns.endpointsLocked()))
}

// nodesLocked returns the sandboxes of the current Starling nodes, by pod name.
func (ns *namespace) nodesLocked() map[string]*sandbox {
	nodes := map[string]*sandbox{}
	for _, s := range ns.sandboxes {
		if s.pod.Labels["app.kubernetes.io/name"] == "starling" && !s.terminating {
			nodes[s.pod.Name] = s
		}
	}
	return nodes
}

func (ns *namespace) nodes() (nodes map[string]*sandbox) {
	ns.update(func() { nodes = ns.nodesLocked() })
	return nodes
}

// endpointsLocked returns the addresses of the ready nodes.
func (ns *namespace) endpointsLocked() (ips []string) {
	for _, s := range ns.nodesLocked() {
		if s.ready {
			ips = append(ips, s.ip)
		}
	}
	return ips
}

func (ns *namespace) endpoints() (ips []string) {
	ns.update(func() { ips = ns.endpointsLocked() })
	return ips
}

// watchAvailability returns a function that reports the fewest nodes that were ready since this call.
func (ns *namespace) watchAvailability() func() int {
	ns.update(func() { ns.minReady = len(ns.sandboxes) })
	return func() (n int) {
		ns.update(func() { n = ns.minReady })
		return n
	}
}

// blockPodStart keeps the containers of pods whose names start with prefix from starting. An empty prefix
// releases them.
func (ns *namespace) blockPodStart(prefix string) { ns.update(func() { ns.blockedPrefix = prefix }) }

func (ns *namespace) isStartBlocked(pod string) (held bool) {
	ns.update(func() { held = ns.blockedPrefix != "" && strings.HasPrefix(pod, ns.blockedPrefix) })
	return held
}

// writeHosts publishes the addresses of the Service and of the nodes in each pod's hosts file.
func (ns *namespace) writeHosts() (err error) {
	ns.update(func() {
		hosts := ns.serviceIP + " starling\n"
		for name, s := range ns.nodesLocked() {
			hosts += s.ip + " " + name + ".starling-nodes\n"
		}
		dirs, _ := filepath.Glob(ns.dir + "/pods/*/etc")
		for _, dir := range dirs {
			// The write fails if the pod is being remounted.
			if os.WriteFile(dir+"/hosts.new", []byte(hosts), 0o600) == nil {
				if renameErr := os.Rename(dir+"/hosts.new", dir+"/hosts"); !errors.Is(renameErr, os.ErrNotExist) {
					err = errors.Join(err, renameErr)
				}
			}
		}
	})
	return err
}

// proxyServicePort emulates one port of the Service: it forwards each connection to a random ready node.
func (ns *namespace) proxyServicePort(ctx context.Context, port string) {
	listener, err := net.Listen("tcp", ns.serviceIP+":"+port)
	if err != nil {
		ns.t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	ns.wg.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			ns.wg.Go(func() {
				defer func() { _ = in.Close() }()
				if ips := ns.endpoints(); len(ips) > 0 {
					ns.forward(in, ips[rand.N(len(ips))]+":"+port)
				}
			})
		}
	})
}

// forward copies between in and addr until either side closes its connection.
func (ns *namespace) forward(in net.Conn, addr string) {
	out, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	ns.wg.Go(func() {
		_, _ = io.Copy(out, in)
		_ = out.Close()
	})
	_, _ = io.Copy(in, out)
}

func (ns *namespace) logPods() {
	out, _ := ns.shell("kubectl get pods,jobs,pdb; kubectl get events | grep Warning | tail")
	ns.t.Log("\n" + out)
	logs, _ := filepath.Glob(ns.dir + "/pods/*.log")
	for _, file := range logs {
		ns.t.Logf("%s:\n%s", filepath.Base(file), (&spawn.Process{LogFile: file}).Tail(12))
	}
}

// nodeNames returns the names of the current nodes' pods, sorted and separated by spaces.
func (ns *namespace) nodeNames() string {
	return strings.Join(slices.Sorted(maps.Keys(ns.nodes())), " ")
}

// podLogContains reports whether the log of a pod whose name starts with prefix contains text.
func (ns *namespace) podLogContains(prefix, text string) bool {
	logs, _ := filepath.Glob(ns.dir + "/pods/" + prefix + "*.log")
	return slices.ContainsFunc(logs, func(file string) bool {
		log, _ := os.ReadFile(file)
		return strings.Contains(string(log), text)
	})
}

// requireNodes checks that there are n ready pods with the given image, and that they are exactly the
// members of the ring.
func (ns *namespace) requireNodes(n int, image string, opts ...client.Option) {
	ns.t.Helper()
	ns.await("the pods of departed nodes are deleted", func() bool { return len(ns.nodes()) <= n })
	if pods, members := ns.nodeNames(), ns.ringMembers(opts...); pods != members || len(ns.endpoints()) != n {
		ns.t.Fatalf("the pods are %q, %d of them ready, and the members are %q; want %d of each",
			pods, len(ns.endpoints()), members, n)
	}
	for name, s := range ns.nodes() {
		if s.container().Image != image {
			ns.t.Errorf("pod %s runs %s, want %s", name, s.container().Image, image)
		}
	}
}
