package kubernetes_test

import (
	"os"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"

	"github.com/starling-db/starling/deploy/check/kubernetes"
	"github.com/starling-db/starling/node/config"
)

const repoRoot = "../../.."

// manifestObjects returns the objects of deploy/kubernetes.yaml, keyed by kind and name.
func manifestObjects(t *testing.T) map[string]any {
	t.Helper()
	text, err := os.ReadFile(repoRoot + "/deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	all, err := kubernetes.Decode(text)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// podEnviron returns the environment of a pod's process.
func podEnviron(t *testing.T, set *appsv1.StatefulSet, p kubernetes.Pod) []string {
	t.Helper()
	env, err := kubernetes.Environ(repoRoot, &set.Spec.Template.Spec.Containers[0], p)
	if err != nil {
		t.Fatal(err)
	}
	return env
}

// TestManifests checks that the objects refer to each other correctly and that the server accepts
// its settings.
func TestManifests(t *testing.T) {
	all := manifestObjects(t)
	set, is := all["StatefulSet starling"].(*appsv1.StatefulSet)
	if !is || t.Failed() {
		t.Fatalf("StatefulSet starling is missing from %v", all)
	}
	nodes, is := all["Service "+set.Spec.ServiceName].(*corev1.Service)
	if !is || nodes.Spec.ClusterIP != corev1.ClusterIPNone || !nodes.Spec.PublishNotReadyAddresses {
		t.Errorf("nodes can't find each other by %q", set.Spec.ServiceName)
	}
	labels := set.Spec.Template.Labels
	for name, selector := range map[string]map[string]string{
		"StatefulSet": set.Spec.Selector.MatchLabels, "nodes": nodes.Spec.Selector, "clients": all["Service starling"].(*corev1.Service).Spec.Selector,
		"budget": all["PodDisruptionBudget starling"].(*policyv1.PodDisruptionBudget).Spec.Selector.MatchLabels,
	} {
		for label, value := range selector {
			if labels[label] != value {
				t.Errorf("%s: no pod has the label %s=%s", name, label, value)
			}
		}
	}
	c, err := config.Load(nil, podEnviron(t, set, kubernetes.Pod{Name: "starling-1", IP: "10.1.2.3"}), "")
	if err == nil {
		err = c.Validate()
	}
	if err != nil {
		t.Fatal(err)
	}
	if c.Name != "starling-1" || c.BootstrapExpect != int(*set.Spec.Replicas) || len(c.Join) != c.BootstrapExpect || c.Dir != set.Spec.Template.Spec.Containers[0].VolumeMounts[0].MountPath {
		t.Errorf("the node is %+v", c)
	}
	if grace := time.Duration(*set.Spec.Template.Spec.TerminationGracePeriodSeconds) * time.Second; grace < c.DrainTimeout+10*time.Second {
		t.Errorf("a node is killed after %v, and may take %v to stop", grace, c.DrainTimeout+10*time.Second)
	}
}
