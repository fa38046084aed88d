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

// installedRelease returns a cluster with a StatefulSet of the image "old" and its pods, which have the
// given labels, and with a pod of another application.
func installedRelease(name string, template map[string]string, pods ...map[string]string) liveCluster {
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
	set.Spec.Template.Labels = template
	set.Spec.Template.Spec.Containers = []corev1.Container{{Name: "starling", Image: "old"}}
	objects := []runtime.Object{set, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", Labels: nameOnly},
	}}
	for i, podLabels := range pods {
		objects = append(objects, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint(name, "-", i), Labels: podLabels},
			Spec:       corev1.PodSpec{Subdomain: "starling-nodes"},
		})
	}
	return clusterWith(objects...)
}

// TestSelectorsNeverLoseNodes follows a release through the upgrade from a chart without the role label.
// The selectors must exclude other applications as soon as, and only when, all nodes have the label.
func TestSelectorsNeverLoseNodes(t *testing.T) {
	before := installedRelease("starling", nameOnly, nameOnly, nameOnly)
	rolling := installedRelease("starling", nameAndRole, nameOnly, nameAndRole)
	for _, test := range []struct {
		name             string
		cluster          engine.ClientProvider
		values           string
		labels, selector map[string]string
	}{
		{"install", clusterWith(), "", nameAndRole, nameAndRole},
		{"same image restarts nothing", before, "image: old", nameOnly, nameOnly},
		{"same image, strict", before, "{image: old, strictSelectors: true}", nameAndRole, nameOnly},
		{"new image", before, "image: new", nameAndRole, nameOnly},
		{"during the rollout", rolling, "image: old", nameAndRole, nameOnly},
		{"during the rollout, strict", rolling, "strictSelectors: true", nameAndRole, nameOnly},
		{"after the rollout", installedRelease("starling", nameAndRole, nameAndRole), "image: old", nameAndRole, nameAndRole},
		{"just rolled back", installedRelease("starling", nameOnly, nameAndRole), "image: old", nameOnly, nameOnly},
		{"one zone lags", installedRelease("starling-b", nameAndRole, nameOnly), "zones: [a, b]", nameAndRole, nameOnly},
		{"helm template", nil, "", nameAndRole, nameOnly},
		{"helm template, strict", nil, "strictSelectors: true", nameAndRole, nameAndRole},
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
				if !maps.Equal(got, test.selector) {
					t.Errorf("%s: the selector is %v, want %v", name, got, test.selector)
				}
			}
			for _, object := range objects {
				if set, ok := object.(*appsv1.StatefulSet); ok {
					checkNodeLabels(t, set, test.labels)
				}
			}
		})
	}
}

// checkNodeLabels checks that a StatefulSet's pods have the wanted labels and are spread by them, and
// that its immutable selector is that of earlier charts.
func checkNodeLabels(t *testing.T, set *appsv1.StatefulSet, want map[string]string) {
	t.Helper()
	var zone map[string]string
	if set.Name != "starling" {
		zone = map[string]string{"app.kubernetes.io/component": set.Name}
	}
	if got := set.Spec.Selector.MatchLabels; !maps.Equal(got, labels.Merge(nameOnly, zone)) {
		t.Errorf("%s: the immutable selector has changed to %v", set.Name, got)
	}
	pod := set.Spec.Template
	if !maps.Equal(pod.Labels, labels.Merge(want, zone)) {
		t.Errorf("%s: the pods have the labels %v, want %v", set.Name, pod.Labels, want)
	}
	for _, got := range []*metav1.LabelSelector{
		pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0].LabelSelector,
		pod.Spec.TopologySpreadConstraints[0].LabelSelector,
	} {
		if !maps.Equal(got.MatchLabels, want) {
			t.Errorf("%s: the pods are spread by %v, want %v", set.Name, got.MatchLabels, want)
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
