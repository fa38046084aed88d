//go:build linux

package kubernetes_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// cluster is a complete Kubernetes cluster inside isolate, with CoreDNS and machines that run
// testdata/machine. Its namespace db enforces the restricted Pod Security Standard. Network policies
// are not enforced.
//
// Cluster N has its control plane at 10.200.0.N, its pods in 10.N.0.0/16 and its Services in
// 10.10N.0.0/16. The test and all pods can reach the pods of all clusters.
type cluster struct {
	*operator // shared by the clusters of a test
	plane     *controlPlane
	number    int
	machines  map[string]*spawn.Process
}

// startClusters starts one cluster for each name, which is also its context and its region. Other
// clusters resolve its Services in the domain NAME.local.
func startClusters(t *testing.T, machines int, names ...string) (clusters []*cluster) {
	o := &operator{t: t, dir: os.TempDir()} // the parent process removes the directory
	var planes []*controlPlane
	for i, name := range names {
		p := &controlPlane{
			name: name, dir: filepath.Join(o.dir, name),
			ip: fmt.Sprint("10.200.0.", i+1), serviceCIDR: fmt.Sprintf("10.10%d.0.0/16", i+1),
			apiFlags: []string{"--kubelet-preferred-address-types=InternalIP"},
		}
		o.mustRun(fmt.Sprintf("mkdir %q; ip address add %s/24 dev lan", p.dir, p.ip))
		if err := p.start(); err != nil {
			t.Fatal(err)
		}
		planes = append(planes, p)
		clusters = append(clusters, &cluster{operator: o, plane: p, number: i + 1, machines: map[string]*spawn.Process{}})
	}
	o.useContexts("db", planes...)
	for _, c := range clusters {
		t.Cleanup(c.logIfFailed)
		c.startDNS(planes)
		c.create(`{apiVersion: v1, kind: Namespace,
			metadata: {name: db, labels: {pod-security.kubernetes.io/enforce: restricted}}}`)
		c.create(`{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
			volumeBindingMode: WaitForFirstConsumer,
			metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`)
		for range machines {
			c.addMachine()
		}
	}
	for _, c := range clusters {
		c.awaitMachines()
	}
	return clusters
}

func (c *cluster) kubectl(args string) string {
	return "kubectl --context " + c.plane.name + " " + args
}

func (c *cluster) create(object string) {
	c.t.Helper()
	if out, err := c.shell(c.kubectl("create -f - <<'EOF'\n---\n" + object + "\nEOF")); err != nil {
		c.t.Fatalf("%v: %s", err, out)
	}
}

func (c *cluster) startDNS(all []*controlPlane) {
	// The TTL and the cache are those that kubeadm configures.
	const zone = "%s.local {\n bind %s\n kubernetes {\n  kubeconfig %s\n  ttl 30\n }\n cache 30\n}\n"
	config := fmt.Appendf(nil, zone, "cluster", c.plane.ip, c.plane.path("kubeconfig"))
	for _, p := range all {
		config = fmt.Appendf(config, zone, p.name, c.plane.ip, p.path("kubeconfig"))
	}
	path := c.plane.path("Corefile")
	if err := errors.Join(os.WriteFile(path, config, 0o600), c.plane.startProcess("coredns", "-conf", path)); err != nil {
		c.t.Fatal(err)
	}
}

// gateway returns the name of the machine through which the test reaches the Services.
func (c *cluster) gateway() string { return c.plane.name + "1" }

// addMachine starts a machine with one empty volume.
func (c *cluster) addMachine() {
	n := len(c.machines) + 1
	name, ip := fmt.Sprint(c.plane.name, n), fmt.Sprint("10.200.0.", 10*c.number+n)
	c.addVolume(name)
	c.machines[name] = &spawn.Process{
		Name: name, Binary: "testdata/machine", LogFile: c.plane.path(name + ".log"),
		Env: []string{
			"PATH=" + os.Getenv("PATH"), "NAME=" + name, "IP=" + ip, "DIR=" + c.plane.path(name),
			"PLANE_IP=" + c.plane.ip, "KUBECONFIG=" + c.plane.path("kubeconfig"), "CGROUP=" + cgroupPrefix(),
			"CNI_DIR=" + cniDir, "IMAGES=" + buildPath("images/images.tar"),
			fmt.Sprintf("CLUSTER_CIDR=10.%d.0.0/16", c.number), fmt.Sprintf("POD_CIDR=10.%d.%d.0/24", c.number, n),
			"LABELS=" + corev1.LabelTopologyRegion + "=" + c.plane.name + "," + corev1.LabelTopologyZone + "=" + name,
		},
	}
	if err := c.machines[name].Start(); err != nil {
		c.t.Fatal(err)
	}
	if name == c.gateway() {
		c.mustRun("ip route add " + c.plane.serviceCIDR + " via " + ip)
	}
}

func (c *cluster) awaitMachines() {
	for name, process := range c.machines {
		c.await(name+" is ready", func() bool {
			if !process.Running() {
				c.t.Fatalf("%s has stopped:\n%s", name, process.Tail(30))
			}
			node, err := c.plane.api.Nodes().Get(c.t.Context(), name, metav1.GetOptions{})
			return err == nil && len(node.Spec.Taints) == 0
		})
	}
}

// addVolume gives a machine a local volume that looks like a newly formatted disk.
func (c *cluster) addVolume(machine string) {
	earlier, _ := filepath.Glob(c.plane.path(machine + "/disk*"))
	path := c.plane.path(fmt.Sprint(machine, "/disk", len(earlier)))
	if err := errors.Join(os.MkdirAll(path, 0o755), os.Mkdir(path+"/lost+found", 0o700)); err != nil {
		c.t.Fatal(err)
	}
	c.create(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {generateName: %[1]s-},
		spec: {capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], storageClassName: local, local: {path: %[2]q},
		nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
		{key: kubernetes.io/hostname, operator: In, values: [%[1]s]}]}]}}}}`, machine, path))
}

// cutPower stops a machine without letting it close its connections.
func (c *cluster) cutPower(machine string) {
	c.mustRun("ip link set " + machine + " nomaster")
	c.machines[machine].Kill()
}

// nodePods returns the pods of the Starling nodes, sorted by name.
func (c *cluster) nodePods() []corev1.Pod {
	pods, err := c.plane.api.Pods("db").List(c.t.Context(),
		metav1.ListOptions{LabelSelector: "starling-db.github.io/role=node"})
	if err != nil {
		c.t.Error(err)
	}
	return pods.Items
}

// readyNodes returns the sorted names of the Starling nodes that are ready and not terminating.
func (c *cluster) readyNodes() (names []string) {
	for _, p := range c.nodePods() {
		if p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		}) {
			names = append(names, p.Name)
		}
	}
	return names
}

// useService directs the operator's clients to a release in this cluster.
func (c *cluster) useService(name string) {
	c.serviceIP = c.mustRun(c.kubectl("get service " + name + " -o jsonpath={.spec.clusterIP}"))
}

func (c *cluster) logIfFailed() {
	if !c.t.Failed() {
		return
	}
	out, _ := c.shell(c.kubectl("get nodes,pods,jobs,pvc -o wide;") + c.kubectl("get events | grep Warning | tail -20"))
	c.t.Log("\n" + out)
	logs, _ := filepath.Glob(c.plane.path("*/log/pods/*/*/*.log"))
	for _, file := range logs {
		c.t.Logf("%s:\n%s", file[len(c.dir):], (&spawn.Process{LogFile: file}).Tail(15))
	}
}
