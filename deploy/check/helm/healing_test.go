package helm_test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// healingPod returns the pod of the Job that configures self-healing, or nil.
func healingPod(t *testing.T, values string) *corev1.PodSpec {
	for name, spec := range podSpecs(renderObjects(t, values)) {
		if strings.HasPrefix(name, "Job starling-heal-") {
			return spec
		}
	}
	return nil
}

func TestSelfHealingJob(t *testing.T) {
	for values, want := range map[string]string{
		"":                             "", // the default must not override starling cluster self-healing
		"selfHealing: null":            "", // as with --reuse-values of a release without the value
		"selfHealing: {enabled: true}": "cluster self-healing on",
		"selfHealing: {enabled: true, disks: ephemeral}":                             "cluster self-healing on --disks=ephemeral",
		"selfHealing: {enabled: false, delay: 1h}":                                   "cluster self-healing off",
		"{scaling: false, selfHealing: {enabled: true, delay: 1d12h, maxPerDay: 2}}": "cluster self-healing on --delay=1d12h --max-per-day=2",
	} {
		got := ""
		if pod := healingPod(t, values); pod != nil {
			got = strings.Join(pod.Containers[0].Args, " ")
		}
		if got != want {
			t.Errorf("%s: the Job runs %q, want %q", values, got, want)
		}
	}
	pod := healingPod(t, "{selfHealing: {enabled: true}, tls: {enabled: true}}")
	if pod.Volumes[0].Secret.SecretName != "starling-admin-tls" ||
		!slices.Contains(pod.Containers[0].Env, corev1.EnvVar{Name: "STARLING_CERT_DIR", Value: "/certs"}) {
		t.Errorf("with TLS, the Job lacks the admin certificate: %v", pod)
	}
	for _, invalid := range []string{
		"{delay: 1h}", "{enabled: yes please}", "{enabled: true, delay: 30}", "{enabled: true, delay: soon}",
		"{enabled: true, maxPerDay: 25}", "{enable: true}", "{disks: ephemeral}", "{enabled: true, disks: local}",
	} {
		if _, err := renderFiles(t, "selfHealing: "+invalid); err == nil {
			t.Errorf("the chart accepts selfHealing: %s", invalid)
		}
	}
}
