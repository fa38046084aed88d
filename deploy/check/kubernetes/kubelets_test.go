//go:build linux

package kubernetes_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/starling-db/starling/client"
)

// TestKubeletsLifecycle installs the last release on real kubelets, upgrades it, and takes it through
// maintenance and failures under load.
func TestKubeletsLifecycle(t *testing.T) {
	isolate(t, func() {
		c := startClusters(t, 4, "eu")[0]
		c.mustRun("helm install starling " + buildPath("previous/deploy/helm") +
			" --wait --set tls.enabled=true,api.enabled=true,image=" + previousImage)
		c.useService("starling")
		admin := c.adminTLS()
		finish, load := c.startLoad(admin), c.newHTTPLoad()
		step := func(name string, members int, f func()) {
			t.Helper()
			if failures := load.writeDuring(func() { f(); awaitMembers(members, admin, c) }); failures != nil {
				t.Errorf("%s: %d HTTP requests failed:\n%v", name, len(failures), errors.Join(failures...))
			}
		}

		step("upgrade", 3, func() { c.upgradeImage(newImage) })
		step("scale out", 4, func() { c.mustRun(helmUpgrade + " --set replicas=4") })
		step("scale in", 3, func() { c.mustRun(helmUpgrade + " --set replicas=3") })
		step("rollout", 3, func() { c.upgradeImage(documentedImage) })
		step("drain", 3, c.drainTwoMachines)
		// Two pods lose their volumes below. With persistent disks, the second would wait for an operator.
		c.mustRun(helmUpgrade + " --wait-for-jobs --set selfHealing.enabled=true,selfHealing.delay=20s,selfHealing.disks=ephemeral")
		step("deleted volume", 3, func() {
			c.addVolume(c.nodePods()[0].Spec.NodeName)
			c.mustRun("kubectl delete pvc/data-starling-0 pod/starling-0") // the node that bootstrapped the cluster
		})

		// The Service sends connections to a lost machine until Kubernetes notices the loss.
		pods := slices.DeleteFunc(c.nodePods(), func(p corev1.Pod) bool { return p.Spec.NodeName == c.gateway() })
		pod, machine := pods[0].Name, pods[0].Spec.NodeName
		load.writeDuring(func() {
			c.cutPower(machine)
			c.await("Kubernetes notices the loss", func() bool { return len(c.readyNodes()) == 2 })
			c.addMachine()
		})
		step("lost machine", 3, func() {
			c.mustRun(strings.NewReplacer("worker-7", machine, "starling-1", pod).Replace(docShellExample(t, "delete node")))
		})
		finish()
		load.verify()
	})
}

func (c *cluster) upgradeImage(image string) {
	c.mustRun(helmUpgrade + " --set image=" + image)
	c.checkImage(image)
}

func (c *cluster) checkImage(image string) {
	for _, p := range c.nodePods() {
		if got := p.Spec.Containers[0].Image; got != image {
			c.t.Errorf("pod %s runs %s, want %s", p.Name, got, image)
		}
	}
}

// drainTwoMachines checks that the second drain waits while the first node is down. A local volume
// ties that node to its machine.
func (c *cluster) drainTwoMachines() {
	pods := c.nodePods()
	first, second := pods[0].Spec.NodeName, pods[1].Spec.NodeName
	c.mustRun("kubectl drain " + first)
	c.mustFail("kubectl drain --timeout 15s "+second, "disruption budget")
	c.mustRun("kubectl uncordon " + first + " " + second)
}

// awaitMembers waits until the clusters have n nodes, which are ready and are exactly the members of
// the ring. No node may have crashed.
func awaitMembers(n int, admin client.Option, clusters ...*cluster) {
	o := clusters[0].operator
	o.t.Helper()
	var pods []corev1.Pod
	o.await("the ready pods are the members", func() bool {
		var ready []string
		pods = nil
		for _, c := range clusters {
			pods, ready = append(pods, c.nodePods()...), append(ready, c.readyNodes()...)
		}
		slices.Sort(ready)
		return len(pods) == n && len(ready) == n && o.ringMembers(admin) == strings.Join(ready, " ")
	})
	for _, p := range pods {
		if status := p.Status.ContainerStatuses[0]; status.RestartCount > 0 {
			o.t.Errorf("pod %s has restarted: %v", p.Name, status.LastTerminationState.Terminated)
		}
	}
}
