//go:build linux

package kubernetes_test

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// TestKubeletsTwoRegions follows the manual to span two Kubernetes clusters. Its load uses buckets with
// three replicas spread over both, which tolerate only one stopped node.
func TestKubeletsTwoRegions(t *testing.T) {
	isolate(t, func() {
		clusters := startClusters(t, 3, "eu", "us")
		eu, us := clusters[0], clusters[1]
		upgrade := func(c *cluster, values string) string {
			return "helm upgrade starling-" + c.plane.name + " deploy/helm --kube-context " + c.plane.name +
				" --reuse-values --wait --timeout 9m --set " + values
		}
		eu.mustRun(docShellExample(t, "helm install starling-eu"))
		us.mustRun(docShellExample(t, "helm install starling-us") + "\nstarling cert client admin")
		admin := client.WithTLS(eu.adminTLSConfig())
		us.useService("starling-us")
		awaitMembers(6, admin, eu, us)
		us.mustRun("starling --cert-dir admin bucket create placed --replicas eu=3,us=2")

		finish := us.startLoad(admin)
		prober, fewest, last := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: eu.adminTLSConfig()}}, 6, 6
		repeatDuring(func() {
			eu.mustRun(upgrade(eu, "image="+newImage) + " & " + upgrade(us, "image="+newImage) + "; wait $!")
		}, 300*time.Millisecond, func() {
			// One count can span the end of one step and the start of the next, so two in a row must agree.
			now := countServing(prober, clusters)
			fewest, last = min(fewest, max(last, now)), now
		})
		checkMinReady(t, fewest, 5)
		eu.checkImage(newImage)
		us.checkImage(newImage)
		us.mustRun(upgrade(us, "replicas=2"))
		awaitMembers(5, admin, eu, us)
		finish()

		// All nodes of the first region return with new addresses.
		us.mustRun("starling --cert-dir admin set key value -b placed -w all")
		eu.mustRun(eu.kubectl("delete pods -l starling-db.github.io/role=node"))
		awaitMembers(5, admin, eu, us)
		eu.useService("starling-eu")
		eu.await("all replicas answer", func() bool {
			_, err := eu.shell(`[ "$(starling --cert-dir admin get key -b placed -r all)" = value ]`)
			return err == nil
		})
	})
}

// countServing returns how many nodes have their data and accept requests. It asks the nodes, because
// the kubelet reports a recovery up to five seconds late.
func countServing(prober *http.Client, clusters []*cluster) (n int) {
	for _, c := range clusters {
		for _, p := range c.nodePods() {
			if p.DeletionTimestamp != nil || p.Status.PodIP == "" {
				continue
			}
			resp, err := prober.Get("https://" + p.Status.PodIP + ":7403/readyz?settled")
			if err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK {
				n++
			}
		}
	}
	return n
}

// repeatDuring calls tick at an interval while f runs.
func repeatDuring(f func(), interval time.Duration, tick func()) {
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for workers.Sleep(ctx, interval) {
			tick()
		}
	})
	f()
}
