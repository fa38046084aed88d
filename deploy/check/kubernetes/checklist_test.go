//go:build linux

package kubernetes_test

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/checklist"
)

// TestUpgradeChecklist installs the previous release with TLS in three zones, and upgrades it by the changelog's checklist
// while that release's application runs. At most one node may be down at a time.
func TestUpgradeChecklist(t *testing.T) {
	ns := newNamespace(t)
	ns.installPrevious(threeZonesFlag + " --set tls.enabled=true,controller.image=" + previousImage)
	admin := ns.adminTLS()
	ns.runPrevious("export STARLING_CERT_DIR=admin\n" + checklist.CreateBuckets +
		"\nstarling cert client app; starling user grant app read write delete --bucket 'app-*'")
	finish, minReady := ns.startApplication(ns.dir+"/work/app"), ns.watchAvailability()

	ns.runPrevious(ns.checklistCommand(1, "starling doctor") + " --cert-dir admin")
	ns.mustRun(ns.checklistCommand(5, "helm upgrade"))
	ns.requireNodes(3, documentedImage, admin)
	ns.runPrevious(ns.checklistCommand(6, "starling doctor") + " --cert-dir admin")
	checkMinReady(t, minReady(), 2)
	finish()
}

// TestUpgradeChecklistWithoutTLS does the same with a plaintext release, whose values need corrections.
func TestUpgradeChecklistWithoutTLS(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun("kubectl create serviceaccount nodes")
	ns.installPrevious(" --set backup.serviceAccount=nodes")
	ns.runPrevious(checklist.CreateBuckets)
	finish, minReady := ns.startApplication(""), ns.watchAvailability()
	finishLoad := ns.startLoad()

	// A modeled kubelet cannot run a command in a pod. Its pods listen on loopback, so even the check "access" passes.
	doctor := strings.Replace(ns.checklistCommand(1, "kubectl exec"), "kubectl exec starling-0 -- /", "", 1)
	ns.runPrevious(doctor)
	upgrade := ns.checklistCommand(5, "helm upgrade")
	ns.mustFail(upgrade+insecureFlag, "move its value to serviceAccount.name")
	ns.mustRun(ns.checklistCommand(5, "helm get values") + " | sed 's/^backup:/serviceAccount:/; s/^  serviceAccount:/  name:/' >values.yaml")
	upgrade = strings.Replace(upgrade, "--reuse-values", "-f values.yaml", 1)
	ns.mustFail(upgrade, "set insecure=private")
	ns.mustRun(upgrade + " " + ns.checklistCommand(5, "--set insecure"))
	ns.requireNodes(3, documentedImage)
	ns.mustRun(ns.checklistCommand(6, "starling doctor"))
	checkMinReady(t, minReady(), 2)
	finish()
	finishLoad()
}

func (ns *namespace) installPrevious(flags string) {
	ns.t.Helper()
	ns.mustRun("helm install starling " + buildPath("previous/deploy/helm") + " --wait --set image=" + previousImage + flags)
}

// runPrevious is like mustRun, with the previous release's CLI.
func (ns *namespace) runPrevious(script string) {
	ns.t.Helper()
	ns.mustRun("starling() { " + buildPath("images/previous") + " \"$@\"; }\n" + script)
}

// checklistCommand returns a command of the checklist for this namespace.
func (ns *namespace) checklistCommand(step int, marker string) string {
	ns.t.Helper()
	return strings.ReplaceAll(checklist.Command(ns.t, repoRoot, step, marker), "-n db", "-n "+ns.name)
}

// startApplication starts the application that uses the previous release's Go library.
func (ns *namespace) startApplication(certDir string) (finish func()) {
	ns.t.Helper()
	return checklist.Applications{
		Sources: buildPath("previous"), Hosts: []string{ns.serviceIP}, CertDir: certDir, OnlyGo: true,
	}.Start(ns.t)
}
