//go:build linux

package kubernetes_test

import (
	"strings"
	"testing"
)

// TestSelfHealingValue checks that the chart applies selfHealing with TLS, and only while it is set.
func TestSelfHealingValue(t *testing.T) {
	ns := newNamespace(t)
	ns.mustRun(helmInstall + " --set tls.enabled=true,selfHealing.enabled=true,selfHealing.delay=1h")
	ns.adminTLS()
	const command = "starling cluster self-healing --cert-dir admin"
	await := func(want string) {
		t.Helper()
		ns.await("self-healing has "+want, func() bool {
			out, _ := ns.shell(command + " -o json")
			return strings.Contains(out, want)
		})
	}
	await(`"state":"idle","delay_ms":3600000`)
	ns.mustRun(helmUpgrade + " --set selfHealing.enabled=false")
	await(`"state":"off"`)
	ns.mustRun(command + " on")
	ns.mustRun("helm upgrade starling deploy/helm --reset-values --wait --wait-for-jobs --set tls.enabled=true")
	await(`"state":"idle"`)
}
