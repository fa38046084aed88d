//go:build linux

package kubernetes_test

import (
	"testing"
	"time"
)

const (
	threeZonesFlag = " --set 'zones={a,b,c},replicas=1,founders=1'"
	insecureFlag   = " --set insecure=private"
	helmInstall    = "helm install starling deploy/helm --wait" + insecureFlag
	helmUpgrade    = "helm upgrade starling deploy/helm --reuse-values --wait"
	// brokenSetting makes the server exit at startup.
	brokenSetting = " --set settings.cache-bytes=lots"
)

func checkMinReady(t *testing.T, got, want int) {
	t.Helper()
	if got != want {
		t.Errorf("at the worst moment %d nodes were ready, want %d", got, want)
	}
}

// TestRollbackAfterScalingUp checks that a rollback removes the added nodes from the ring, and that
// a later scale-up can reuse their volumes.
func TestRollbackAfterScalingUp(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun(helmInstall)
	finish := ns.startLoad()
	ns.mustRun(helmUpgrade + " --set replicas=5")
	ns.requireNodes(5, newImage)
	ns.mustRun("helm rollback starling --wait")
	ns.requireNodes(3, newImage)
	ns.mustFail(helmUpgrade+" --set replicas=2", "pre-upgrade hooks failed")
	if !ns.podLogContains("starling-leave", "only 2 nodes would remain") {
		t.Error("the hook did not log why it failed")
	}
	ns.requireNodes(3, newImage)
	ns.mustRun(helmUpgrade + " --set replicas=4")
	ns.requireNodes(4, newImage)
	finish()
}

// TestAtomicRollback fails an upgrade after its new node has joined. Helm's automatic rollback must
// remove that node from the ring.
func TestAtomicRollback(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun(helmInstall)
	finish := ns.startLoad()
	// The controller never becomes ready, but the Job that adds the node succeeds.
	ns.blockPodStart("starling-controller")
	ns.wg.Go(func() {
		for !ns.podLogContains("starling-leave", "starling-3") && t.Context().Err() == nil {
			time.Sleep(200 * time.Millisecond)
		}
		ns.blockPodStart("")
	})
	ns.mustFail(helmUpgrade+" --rollback-on-failure --timeout 2m --set replicas=4", "has been rolled back")
	if !ns.podLogContains("starling-join-2", "the cluster has 4 members") {
		t.Error("the new node did not join before the rollback")
	}
	ns.requireNodes(3, newImage)
	finish()
}

// TestUpgradeFixesBrokenRelease checks that helm upgrade can fix a release that never started, and
// one that an earlier upgrade broke.
func TestUpgradeFixesBrokenRelease(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun("helm install starling deploy/helm" + insecureFlag + threeZonesFlag + brokenSetting)
	ns.await("the nodes crash", func() bool { return ns.podLogContains("starling-a-0", "lots") })
	// With this revision the nodes run, but the probes do not reach them.
	ns.mustRun("helm upgrade starling deploy/helm --set settings.http-addr=:8080" + insecureFlag + threeZonesFlag)
	ns.await("the nodes run", func() bool { return ns.podLogContains("starling-a-0", "msg=ready") })
	ns.mustRun("helm upgrade starling deploy/helm --wait --reset-values" + insecureFlag + threeZonesFlag)
	ns.requireNodes(3, newImage)

	finish, minReady := ns.startLoad(), ns.watchAvailability()
	ns.mustFail(helmUpgrade+" --timeout 45s"+brokenSetting, "starling-controller")
	checkMinReady(t, minReady(), 2)
	// Helm turns these settings into a boolean and a float.
	ns.mustRun("echo 'settings: {pprof: on, cache-bytes: 268435456}' | " + helmUpgrade + " -f -")
	ns.requireNodes(3, newImage)
	checkMinReady(t, minReady(), 2)
	finish()
}

// TestUpgradeWaitsForDownPod checks that an upgrade stops no other node while starling-0 is down.
func TestUpgradeWaitsForDownPod(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun(helmInstall)
	finish, minReady := ns.startLoad(), ns.watchAvailability()
	ns.blockPodStart("starling-0")
	ns.mustRun("kubectl delete pod starling-0; helm upgrade starling deploy/helm --set settings.pprof=on" + insecureFlag)
	ns.await("the controller has replaced the down pod", func() bool {
		return ns.podLogContains("starling-controller", "replacing pod starling-0")
	})
	time.Sleep(10 * time.Second) // several passes of the controller, none of which may stop a node
	ns.blockPodStart("")
	ns.mustRun("kubectl rollout status deployment/starling-controller")
	ns.requireNodes(3, newImage)
	checkMinReady(t, minReady(), 2)
	finish()
}

// TestManifestWithoutHelm installs deploy/kubernetes.yaml, scales it and restarts it.
func TestManifestWithoutHelm(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun(`sed 's/value: "off"/value: private/' deploy/kubernetes.yaml | kubectl apply -f -
		kubectl rollout status deployment/starling-controller`)
	finish := ns.startLoad()
	ns.mustRun("kubectl scale statefulset starling --replicas 4 && starling cluster scale starling=4")
	ns.await("the new node is ready", func() bool { return len(ns.endpoints()) == 4 })
	before, minReady := ns.nodes(), ns.watchAvailability()
	ns.mustRun("kubectl rollout restart statefulset starling")
	ns.await("all pods are replaced", func() bool {
		for name, s := range ns.nodes() {
			if s == before[name] {
				return false
			}
		}
		return len(ns.endpoints()) == 4
	})
	checkMinReady(t, minReady(), 3)
	ns.mustRun("starling cluster scale starling=3 && kubectl scale statefulset starling --replicas 3")
	ns.requireNodes(3, newImage)
	finish()
}
