//go:build linux

package kubernetes_test

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// TestInstallWithTLS installs a release with TLS on a single machine.
func TestInstallWithTLS(t *testing.T) {
	ns := newNamespace(t)
	notes := ns.mustRun(helmInstall + " --set tls.enabled=true,image=" + documentedImage +
		` --set antiAffinity=preferred --set 'nodeSelector.kubernetes\.io/hostname=a1'`)
	if strings.Contains(notes, "WARNING") {
		t.Errorf("the notes have a warning:\n%s", notes)
	}
	admin := ns.adminTLS()
	ns.mustFail("starling status", "TLS")
	ns.mustRun(helmUpgrade + " --set replicas=4;" + helmUpgrade + " --set replicas=3") // both Jobs authenticate
	ns.requireNodes(3, documentedImage, admin)

	for name, s := range ns.nodes() {
		keys, _ := filepath.Glob(s.root() + "/certs/*.key")
		if !slices.Equal(keys, []string{s.root() + "/certs/tls.key"}) || s.pod.Spec.NodeName != "a1" {
			t.Errorf("pod %s runs on %s and has the keys %v", name, s.pod.Spec.NodeName, keys)
		}
	}
	ca, err := os.ReadFile(ns.dir + "/work/certs/ca.crt")
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(ca) {
		t.Fatalf("ca.crt has no certificate: %v", err)
	}
	for _, host := range []string{"starling", "starling." + ns.name + ".svc", "starling-1.starling-nodes." + ns.name + ".svc"} {
		conn, err := tls.Dial("tcp", ns.serviceIP+":7403", &tls.Config{RootCAs: roots, ServerName: host})
		if err != nil {
			t.Fatalf("a client that verifies the host name %s: %v", host, err)
		}
		_ = conn.Close()
	}

	// If the CA's Secret is deleted, the controller must not create a new CA, which would lock out
	// all clients.
	ns.mustRun("kubectl delete secret starling-ca; kubectl rollout restart deployment/starling-controller")
	ns.await("the controller reports the missing CA", func() bool {
		return ns.podLogContains("starling-controller", "the Secret starling-ca is missing")
	})
	ns.mustFail("kubectl get secret starling-ca", "not found")
	ns.mustFail("kubectl rollout status deployment/starling-controller --timeout 15s", "timed out")
}

// TestEnableTLS turns TLS on in a running release, as the documentation describes.
func TestEnableTLS(t *testing.T) {
	ns := newNamespace(t)
	if notes := ns.mustRun(helmInstall); !strings.Contains(notes, "WARNING: TLS is off") {
		t.Errorf("the notes do not warn that TLS is off:\n%s", notes)
	}
	ns.mustFail(helmUpgrade+" --set tls.enabled=true", "settings.tls=accept")
	ns.mustFail(helmUpgrade+" --set tls.enabled=true,settings.tls=accept,replicas=4", "use two upgrades")
	steps := strings.Split(docShellExample(t, "settings.tls=accept"), "\n")

	finish, minReady := ns.startLoad(), ns.watchAvailability()
	ns.mustRun(steps[0])
	finish()
	admin := ns.adminTLS()
	ns.mustRun("starling bucket drop load-siblings; starling bucket drop load-lww")
	finish = ns.startLoad(admin)
	ns.mustRun(strings.Join(steps[1:], "\n"))
	ns.requireNodes(3, newImage, admin)
	checkMinReady(t, minReady(), 2)
	finish()
	ns.mustFail("starling status", "TLS")

	// A rollback skips the chart's checks and isolates one node. An upgrade must be able to repair that.
	ns.mustRun("helm rollback starling 1")
	ns.awaitIsolated("starling-2")
	ns.mustFail(helmUpgrade, "from require to off")
	ns.mustRun(helmUpgrade + " --set tls.enabled=true")
	ns.requireNodes(3, newImage, admin)
	checkMinReady(t, minReady(), 2)
}

// awaitIsolated waits until the controller reports that a ready pod cannot reach the cluster.
func (ns *namespace) awaitIsolated(pod string) {
	ns.t.Helper()
	ns.await(pod+" is isolated", func() bool {
		return ns.podLogContains("starling-controller", "pod "+pod+" (/readyz?connected returned status 503)")
	})
}

// TestTLSModeIsValidatedAgainstPods checks that the chart validates a change of TLS mode against
// the mode that the pods run, not that of a revision whose rollout has stalled.
func TestTLSModeIsValidatedAgainstPods(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun(helmInstall)
	minReady := ns.watchAvailability()
	ns.mustRun("helm upgrade starling deploy/helm --set tls.secret=missing,settings.tls=accept" + insecureFlag)
	ns.await("the first pod has stopped", func() bool { return minReady() == 2 })
	ns.mustFail(helmUpgrade+" --dry-run=server --set settings.tls=require", "from off to require")
	ns.mustRun("kubectl set env statefulset/starling STARLING_TLS=require")
	ns.mustRun("helm upgrade starling deploy/helm --wait --reset-values --server-side=false" + insecureFlag)
	ns.requireNodes(3, newImage)
	checkMinReady(t, minReady(), 2)
}

// TestStalledRollout lets a revision with the wrong CA reach two pods, and applies the documented
// remedy.
func TestStalledRollout(t *testing.T) {
	ns := newNamespace(t)
	admin := ns.createTwoCAs()
	ns.mustRun(helmInstall + " --set tls.secret=certs,replicas=5,founders=5")
	ns.mustRun("helm upgrade starling deploy/helm --reuse-values --set tls.secret=other")
	ns.awaitIsolated("starling-4")
	ns.mustRun("kubectl delete pod starling-3")
	ns.awaitIsolated("starling-3")
	minReady := ns.watchAvailability()
	ns.mustFail("helm rollback starling --wait --timeout 30s", "starling-controller")
	ns.await("the controller refers to the remedy", func() bool {
		return ns.podLogContains("starling-controller", "Stalled rollouts")
	})
	checkMinReady(t, minReady(), 5)
	ns.mustRun("kubectl delete pod starling-3; kubectl rollout status deployment/starling-controller")
	ns.requireNodes(5, newImage, admin)
	checkMinReady(t, minReady(), 4)
}

// createTwoCAs stores two unrelated CAs in the Secrets "certs" and "other". It returns a client
// option with the admin certificate from "certs".
func (ns *namespace) createTwoCAs() client.Option {
	ns.t.Helper()
	ns.mustRun(`for dir in certs other; do
		starling cert init --dir $dir && kubectl create secret generic $dir --from-file=$dir
	done`)
	config, err := client.LoadTLS(ns.dir + "/work/certs")
	if err != nil {
		ns.t.Fatal(err)
	}
	return client.WithTLS(config)
}

// TestChangeCA checks that a rollout with the wrong CA stops at its first pod, although that pod
// becomes ready. It then follows the documentation to migrate from tls.secret to tls.enabled with
// the same CA.
func TestChangeCA(t *testing.T) {
	ns := newNamespace(t)
	admin := ns.createTwoCAs()
	ns.mustRun(helmInstall + " --set tls.secret=certs")
	before, minReady := ns.nodes(), ns.watchAvailability()
	ns.mustRun("helm upgrade starling deploy/helm --set tls.secret=other")
	ns.await("the first new pod is ready", func() bool {
		return ns.nodes()["starling-2"] != before["starling-2"] && len(ns.endpoints()) == 3
	})
	time.Sleep(10 * time.Second) // several passes of the controller, none of which may stop a node
	ns.mustRun("helm rollback starling --wait")
	if now := ns.nodes(); now["starling-0"] != before["starling-0"] || now["starling-1"] != before["starling-1"] {
		t.Fatal("the revision with the wrong CA reached a second pod")
	}

	finish := ns.startLoad(admin)
	ns.mustFail(helmUpgrade+" --set tls.enabled=true,tls.secret=", "first copy ca.crt and ca.key")
	ns.mustRun(docShellExample(t, "create secret generic starling-ca"))
	ns.requireNodes(3, newImage, admin)
	checkMinReady(t, minReady(), 2)
	finish()
}
