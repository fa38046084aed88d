package helm_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/scheme"
)

var (
	// nameOnly labels the nodes of charts up to 0.4, and any other application named starling.
	nameOnly    = map[string]string{"app.kubernetes.io/name": "starling"}
	nameAndRole = map[string]string{"app.kubernetes.io/name": "starling", "starling-db.github.io/role": "node"}
)

// liveCluster answers the chart's lookups.
type liveCluster struct{ client dynamic.Interface }

func (c liveCluster) GetClientFor(apiVersion, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	version, err := schema.ParseGroupVersion(apiVersion)
	return c.client.Resource(version.WithResource(strings.ToLower(kind) + "s")), true, err
}

func clusterWith(objects ...runtime.Object) liveCluster {
	return liveCluster{fake.NewSimpleDynamicClient(scheme.Scheme, objects...)}
}

// installedRelease returns a cluster with nodes that have the given labels, and with a pod of another application.
func installedRelease(pods ...map[string]string) liveCluster {
	objects := []runtime.Object{&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", Labels: nameOnly},
	}}
	for i, podLabels := range pods {
		objects = append(objects, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("starling-", i), Labels: podLabels},
			Spec:       corev1.PodSpec{Subdomain: "starling-nodes"},
		})
	}
	return clusterWith(objects...)
}

// TestSelectorsNeverLoseNodes checks that an upgrade fails if the Services would not select a running node.
func TestSelectorsNeverLoseNodes(t *testing.T) {
	_, err := renderFilesIn(t, installedRelease(nameAndRole, nameOnly), "")
	if err == nil || !strings.Contains(err.Error(), "would lose the pod starling-1") {
		t.Errorf("got error %v", err)
	}
}

func TestSelectorsExcludeOtherApplications(t *testing.T) {
	for _, test := range []struct {
		name    string
		cluster engine.ClientProvider
		values  string
	}{
		{"install", clusterWith(), ""},
		{"upgrade", installedRelease(nameAndRole, nameAndRole), "strictSelectors: false"},
		{"zones", clusterWith(), "zones: [a, b]"},
		{"helm template", nil, "strictSelectors: false"},
		{"helm template, strict", nil, "strictSelectors: true"},
	} {
		t.Run(test.name, func(t *testing.T) {
			objects := renderObjectsIn(t, test.cluster, test.values)
			policy := objects["NetworkPolicy starling"].(*networkingv1.NetworkPolicy).Spec
			for name, got := range map[string]map[string]string{
				"client Service":   objects["Service starling"].(*corev1.Service).Spec.Selector,
				"headless Service": objects["Service starling-nodes"].(*corev1.Service).Spec.Selector,
				"budget":           objects["PodDisruptionBudget starling"].(*policyv1.PodDisruptionBudget).Spec.Selector.MatchLabels,
				"policy's targets": policy.PodSelector.MatchLabels,
				"policy's peers":   policy.Ingress[1].From[0].PodSelector.MatchLabels,
			} {
				if !maps.Equal(got, nameAndRole) {
					t.Errorf("%s: the selector is %v, want %v", name, got, nameAndRole)
				}
			}
			for _, object := range objects {
				if set, ok := object.(*appsv1.StatefulSet); ok {
					checkNodeLabels(t, set)
				}
			}
		})
	}
}

// checkNodeLabels checks that a StatefulSet's pods have the name and role labels and are spread by them, and
// that its immutable selector is that of earlier charts.
func checkNodeLabels(t *testing.T, set *appsv1.StatefulSet) {
	t.Helper()
	var zone map[string]string
	if set.Name != "starling" {
		zone = map[string]string{"app.kubernetes.io/component": set.Name}
	}
	if got := set.Spec.Selector.MatchLabels; !maps.Equal(got, labels.Merge(nameOnly, zone)) {
		t.Errorf("%s: the immutable selector has changed to %v", set.Name, got)
	}
	pod := set.Spec.Template
	if !maps.Equal(pod.Labels, labels.Merge(nameAndRole, zone)) {
		t.Errorf("%s: the pods have the labels %v, want %v", set.Name, pod.Labels, nameAndRole)
	}
	for _, got := range []*metav1.LabelSelector{
		pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0].LabelSelector,
		pod.Spec.TopologySpreadConstraints[0].LabelSelector,
	} {
		if !maps.Equal(got.MatchLabels, nameAndRole) {
			t.Errorf("%s: the pods are spread by %v, want %v", set.Name, got.MatchLabels, nameAndRole)
		}
	}
}

func TestServiceMonitorSelectsOnlyItsServices(t *testing.T) {
	objects := renderObjects(t, "serviceMonitor: {enabled: true}")
	if got := objects["Service starling"].(*corev1.Service).Labels; !maps.Equal(got, nameAndRole) {
		t.Errorf("the Service has the labels %v", got)
	}
	got := (*objects["ServiceMonitor starling"].(*map[string]any))["spec"].(map[string]any)["selector"]
	if want := fmt.Sprintf("map[matchLabels:%v]", nameAndRole); fmt.Sprint(got) != want {
		t.Errorf("the selector is %v, want %s", got, want)
	}
}
