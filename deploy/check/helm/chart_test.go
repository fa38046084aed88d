package helm_test

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	chartv2 "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/starling-db/starling/deploy/check/kubernetes"
	"github.com/starling-db/starling/node/config"
)

const repoRoot = "../../.."

// renderFiles renders the templates of a release named starling with the given YAML values. The value
// insecure defaults to private.
func renderFiles(t *testing.T, values string) (map[string]string, error) {
	t.Helper()
	return renderFilesIn(t, nil, values)
}

// renderFilesIn is like renderFiles, but the templates can look up objects in cluster unless it is nil.
func renderFilesIn(t *testing.T, cluster engine.ClientProvider, values string) (map[string]string, error) {
	t.Helper()
	chart := loadChart(t, repoRoot)
	chart.Values["insecure"] = "private"
	return renderChart(t, chart, cluster, values)
}

// loadChart loads the chart of the source tree at root.
func loadChart(t *testing.T, root string) *chartv2.Chart {
	t.Helper()
	chart, err := loader.LoadDir(root + "/deploy/helm")
	if err != nil {
		t.Fatal(err)
	}
	return chart
}

// renderChart is like renderFilesIn for any chart.
func renderChart(t *testing.T, chart *chartv2.Chart, cluster engine.ClientProvider, values string) (map[string]string, error) {
	t.Helper()
	given := map[string]any{}
	if err := yaml.Unmarshal([]byte(values), &given); err != nil {
		t.Fatal(err)
	}
	all, err := util.ToRenderValues(chart, given, common.ReleaseOptions{Name: "starling", Namespace: "default", IsInstall: true, Revision: 1}, nil)
	if err != nil {
		return nil, err // the values violate the schema
	}
	if cluster != nil {
		return engine.RenderWithClientProvider(chart, all, cluster)
	}
	return engine.Render(chart, all)
}

// renderObjects returns the objects of a release named starling with the given YAML values.
func renderObjects(t *testing.T, values string) map[string]any {
	t.Helper()
	return renderObjectsIn(t, nil, values)
}

// renderObjectsIn is like renderObjects, but the templates can look up objects in cluster unless it is nil.
func renderObjectsIn(t *testing.T, cluster engine.ClientProvider, values string) map[string]any {
	t.Helper()
	files, err := renderFilesIn(t, cluster, values)
	if err != nil {
		t.Fatal(err)
	}
	return decodeFiles(t, files)
}

func decodeFiles(t *testing.T, files map[string]string) map[string]any {
	t.Helper()
	var text strings.Builder
	for name, file := range files {
		if strings.HasSuffix(name, ".yaml") {
			text.WriteString("\n---\n" + file)
		}
	}
	objects, err := kubernetes.Decode([]byte(text.String()))
	if err != nil {
		t.Fatalf("%v\n%s", err, text.String())
	}
	return objects
}

// TestDefaultsMatchManifest checks that deploy/kubernetes.yaml equals the chart's default output,
// except for the parts that only Helm needs, once its user has chosen insecure=private.
func TestDefaultsMatchManifest(t *testing.T) {
	text, err := os.ReadFile(repoRoot + "/deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	before, after, mustChoose := strings.Cut(string(text), `value: "off"`)
	if !mustChoose {
		t.Fatal("the manifest chooses a value of STARLING_INSECURE for its user")
	}
	want, err := kubernetes.Decode([]byte(before + "value: private" + after))
	if err != nil {
		t.Fatal(err)
	}
	got := renderObjects(t, "")
	got["Deployment starling-controller"].(*appsv1.Deployment).Spec.Template.Annotations = nil
	for name, object := range got {
		if _, job := object.(*batchv1.Job); job || strings.HasSuffix(name, "-leave") {
			delete(got, name)
		} else if !reflect.DeepEqual(object, want[name]) {
			a, _ := yaml.Marshal(object)
			b, _ := yaml.Marshal(want[name])
			t.Errorf("%s is\n%s\nand in deploy/kubernetes.yaml\n%s", name, a, b)
		}
	}
	if len(got) != len(want) {
		t.Errorf("the chart has %d objects, and deploy/kubernetes.yaml %d", len(got), len(want))
	}
}

// TestValuesRenderValidWorkloads checks for several sets of values that the server accepts its
// settings, that each mount has a volume, and that each selector matches only its own pods.
func TestValuesRenderValidWorkloads(t *testing.T) {
	for values, want := range map[string]struct {
		sets, join string
		expect     int
	}{
		"":            {"starling=3", "starling-0.starling-nodes:7402 starling-1.starling-nodes:7402 starling-2.starling-nodes:7402", 3},
		"replicas: 5": {"starling=5", "starling-0.starling-nodes:7402 starling-1.starling-nodes:7402 starling-2.starling-nodes:7402", 3},
		"{zones: [a, b, c], replicas: 2, founders: 1}": {"starling-a=2 starling-b=2 starling-c=2",
			"starling-a-0.starling-nodes:7402 starling-b-0.starling-nodes:7402 starling-c-0.starling-nodes:7402", 3},
		"{tls: {secret: certs}, storage: {class: fast, size: 1Ti}, networkPolicy: false, settings: {cache-bytes: 256MiB, cluster: shop, max-siblings: 7}, replicas: 1, founders: 1}": {
			"starling=1", "starling-0.starling-nodes:7402", 1},
	} {
		t.Run(values, func(t *testing.T) {
			sets, jobs := 0, 0
			for _, object := range renderObjects(t, values) {
				switch o := object.(type) {
				case *appsv1.StatefulSet:
					sets++
					c := checkedServerConfig(t, o)
					if c.BootstrapExpect != want.expect || strings.Join(c.Join, " ") != want.join {
						t.Errorf("%s: BootstrapExpect is %d and Join is %v", o.Name, c.BootstrapExpect, c.Join)
					}
					if strings.Contains(values, "tls") != (c.Certs != "") {
						t.Errorf("%s has its certificates in %q", o.Name, c.Certs)
					}
				case *batchv1.Job:
					jobs++
					args := append([]string{"cluster", "scale"}, strings.Fields(want.sets)...)
					if o.Annotations["helm.sh/hook"] == "pre-upgrade,pre-rollback" {
						names := regexp.MustCompile(`=\d+`).ReplaceAllString(want.sets, "")
						args = strings.Fields("kubernetes prepare starling " + names + " --replicas" + want.sets[len(want.sets)-2:])
					}
					if got := o.Spec.Template.Spec.Containers[0].Args; !slices.Equal(got, args) {
						t.Errorf("%s runs %v", o.Name, got)
					}
					if o.Spec.Template.Labels["app.kubernetes.io/name"] == "starling" {
						t.Errorf("%s: the Service routes client requests to its pod", o.Name)
					}
					checkPodTemplate(t, &o.Spec.Template)
				}
			}
			if sets != len(strings.Fields(want.sets)) || jobs != 2 {
				t.Errorf("there are %d sets and %d Jobs", sets, jobs)
			}
		})
	}
	if objects := renderObjects(t, "{scaling: false, controller: {enabled: false}}"); len(objects) != 5 {
		t.Errorf("without Jobs and controller there are %d objects", len(objects))
	}
}

// TestZoneLabels checks that a node takes its zone from its machine's labels, and refuses to start
// without them, because its zone cannot be changed later.
func TestZoneLabels(t *testing.T) {
	set := renderObjects(t, "zoneLabels: true")["StatefulSet starling"].(*appsv1.StatefulSet)
	for _, test := range []struct{ region, zone, want string }{{"eu", "eu-1a", "eu/eu-1a"}, {"", "", ""}, {"eu", "", ""}, {"", "a", ""}} {
		pod := kubernetes.Pod{Name: "starling-0", IP: "10.1.2.3", Region: test.region, Zone: test.zone}
		env, err := kubernetes.Environ(repoRoot, &set.Spec.Template.Spec.Containers[0], pod)
		if err != nil {
			t.Fatal(err)
		}
		c, err := config.Load(nil, env, "")
		if err == nil {
			err = c.Validate()
		}
		if (err == nil) != (test.want != "") || err == nil && c.Zone != test.want {
			t.Errorf("region %q, zone %q: the node is in %s, %v", test.region, test.zone, c.Zone, err)
		}
	}
}

// TestWipeAndRejoinCanBeDisabled checks that both settings and extraEnv override the chart's default.
func TestWipeAndRejoinCanBeDisabled(t *testing.T) {
	for _, values := range []string{
		`settings: {wipe-and-rejoin: "off"}`, `extraEnv: [{name: STARLING_WIPE_AND_REJOIN, value: "off"}]`,
	} {
		set := renderObjects(t, values)["StatefulSet starling"].(*appsv1.StatefulSet)
		env, err := kubernetes.Environ(repoRoot, &set.Spec.Template.Spec.Containers[0],
			kubernetes.Pod{Name: "starling-0", IP: "10.1.2.3"})
		if err != nil {
			t.Fatal(err)
		}
		if c, err := config.Load(nil, env, ""); err != nil || c.Renew {
			t.Errorf("%s: the setting is %t, error %v", values, c.Renew, err)
		}
		// Server-side apply rejects a container that lists a variable twice.
		seen := map[string]bool{}
		for _, v := range set.Spec.Template.Spec.Containers[0].Env {
			if seen[v.Name] {
				t.Errorf("%s: %s is set twice", values, v.Name)
			}
			seen[v.Name] = true
		}
	}
}

// checkedServerConfig validates a StatefulSet and returns the server configuration of its second pod.
func checkedServerConfig(t *testing.T, set *appsv1.StatefulSet) config.Config {
	t.Helper()
	checkPodTemplate(t, &set.Spec.Template, "data")
	for key, value := range set.Spec.Selector.MatchLabels {
		if set.Spec.Template.Labels[key] != value {
			t.Errorf("%s: selector %s=%s does not match its pods", set.Name, key, value)
		}
	}
	env, err := kubernetes.Environ(repoRoot, &set.Spec.Template.Spec.Containers[0], kubernetes.Pod{
		Name: set.Name + "-1", IP: "10.1.2.3",
	})
	if err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(nil, env, "")
	if err == nil {
		err = c.Validate()
	}
	zone := "default"
	if after, is := strings.CutPrefix(set.Name, "starling-"); is {
		zone = after
	}
	if err != nil || c.Name != set.Name+"-1" || c.Zone != zone || !c.Renew || c.AutoJoin {
		t.Errorf("%s: %v, the node is %+v", set.Name, err, c)
	}
	return c
}

// checkPodTemplate verifies that each mount of a pod has a volume, and that its containers are
// unprivileged.
func checkPodTemplate(t *testing.T, pod *corev1.PodTemplateSpec, claims ...string) {
	t.Helper()
	for _, v := range pod.Spec.Volumes {
		claims = append(claims, v.Name)
		if v.Secret != nil && *v.Secret.DefaultMode != 0o440 { // the server rejects a world-readable key
			t.Errorf("volume %s has mode %o", v.Name, *v.Secret.DefaultMode)
		}
	}
	for _, c := range pod.Spec.Containers {
		for _, m := range c.VolumeMounts {
			if !slices.Contains(claims, m.Name) {
				t.Errorf("%s: there is no volume %s", c.Name, m.Name)
			}
		}
		if s := c.SecurityContext; s == nil || !*s.ReadOnlyRootFilesystem || *s.AllowPrivilegeEscalation || !*pod.Spec.SecurityContext.RunAsNonRoot {
			t.Errorf("%s has unnecessary privileges", c.Name)
		}
	}
}
