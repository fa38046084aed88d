package helm_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/starling-db/starling/test/compat/release"
)

func nodeStatefulSet(objects map[string]any) *appsv1.StatefulSet {
	return objects["StatefulSet starling"].(*appsv1.StatefulSet)
}

// podTemplates returns the pod templates of all workloads, by kind and name.
func podTemplates(objects map[string]any) map[string]*corev1.PodTemplateSpec {
	templates := map[string]*corev1.PodTemplateSpec{}
	for name, object := range objects {
		switch o := object.(type) {
		case *appsv1.StatefulSet:
			templates[name] = &o.Spec.Template
		case *appsv1.Deployment:
			templates[name] = &o.Spec.Template
		case *batchv1.Job:
			templates[name] = &o.Spec.Template
		case *batchv1.CronJob:
			templates[name] = &o.Spec.JobTemplate.Spec.Template
		}
	}
	return templates
}

// podSpecs returns the pod specs of all workloads, by kind and name.
func podSpecs(objects map[string]any) map[string]*corev1.PodSpec {
	specs := map[string]*corev1.PodSpec{}
	for name, template := range podTemplates(objects) {
		specs[name] = &template.Spec
	}
	return specs
}

func TestSettingsSurviveYAMLCoercion(t *testing.T) {
	set := nodeStatefulSet(renderObjects(t,
		`settings: {pprof: on, console: off, cache-bytes: 268435456, hint-bytes: 1099511627776,
		trace-sample: 0.00001, scrub-rate: 0, join: ["a:1", "b:1"], hedge: null}`))
	c := checkedServerConfig(t, set)
	got := fmt.Sprint(c.Pprof, c.Console, int64(c.CacheBytes), int64(c.HintBytes), c.TraceSample, int64(c.ScrubRate), c.Join)
	if want := "true false 268435456 1099511627776 1e-05 0 [a:1 b:1]"; got != want {
		t.Errorf("the server has the settings %s, want %s", got, want)
	}
	isJoin := func(v corev1.EnvVar) bool { return v.Name == "STARLING_JOIN" }
	env := set.Spec.Template.Spec.Containers[0].Env
	if slices.ContainsFunc(env[slices.IndexFunc(env, isJoin)+1:], isJoin) {
		t.Error("STARLING_JOIN is set twice, which server-side apply rejects")
	}
}

func TestPodValues(t *testing.T) {
	objects := renderObjects(t, `{imagePullSecrets: [{name: registry}], tolerations: [{key: db, operator: Exists}],
		nodeSelector: {pool: db}, podAnnotations: {a: "b: c"}, serviceAnnotations: {d: e},
		serviceAccount: {create: true, annotations: {role: writer}}, extraEnv: [{name: GOGC, value: "50"}],
		extraVolumes: [{name: audit, emptyDir: {}}], extraVolumeMounts: [{name: audit, mountPath: /audit}],
		backup: {archive: "s3://backup", secret: s}}`)
	specs := podSpecs(objects)
	for name, spec := range specs {
		if len(spec.ImagePullSecrets) != 1 || len(spec.Tolerations) != 1 || spec.NodeSelector["pool"] != "db" {
			t.Errorf("%s lacks the pull secret, the toleration or the node selector: %v", name, spec)
		}
	}
	set := nodeStatefulSet(objects)
	checkedServerConfig(t, set)
	c := set.Spec.Template.Spec.Containers[0]
	got := fmt.Sprintln(len(specs), set.Spec.Template.Annotations, objects["Service starling"].(*corev1.Service).Annotations,
		objects["ServiceAccount starling"].(*corev1.ServiceAccount).Annotations, set.Spec.Template.Spec.ServiceAccountName,
		specs["CronJob starling-prune"].ServiceAccountName, c.Env[len(c.Env)-1].Value,
		c.VolumeMounts[len(c.VolumeMounts)-1].MountPath)
	if want := "7 map[a:b: c] map[d:e] map[role:writer] starling starling 50 /audit\n"; got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

func TestPodsMountOnlyTheirCertificates(t *testing.T) {
	for values, want := range map[string][2]string{
		"tls: {enabled: true}":                     {"starling-node-tls", "starling-admin-tls"},
		"tls: {secret: nodes, adminSecret: admin}": {"nodes", "admin"},
		"tls: {secret: certs}":                     {"certs", "certs"},
	} {
		for name, spec := range podSpecs(renderObjects(t, values)) {
			var got string
			for _, v := range spec.Volumes {
				got += v.Secret.SecretName
			}
			kind, _, _ := strings.Cut(name, " ")
			if want := map[string]string{"StatefulSet": want[0], "Job": want[1]}[kind]; got != want {
				t.Errorf("%s: %s mounts %q, want %q", values, name, got, want)
			}
		}
	}
}

func TestAPIPort(t *testing.T) {
	objects := renderObjects(t, `api: {enabled: true, hosts: [db.example]}`)
	c := checkedServerConfig(t, nodeStatefulSet(objects))
	if c.APIAddr != ":7404" || len(c.APIHosts) != 4 || c.APIHosts[3] != "db.example" {
		t.Errorf("the API listens on %q for %q", c.APIAddr, c.APIHosts)
	}
	exposed := objects["Service starling"].(*corev1.Service).Spec.Ports
	if exposed[len(exposed)-1].Port != 7404 {
		t.Errorf("the Service has the ports %v", exposed)
	}
	allowed := objects["NetworkPolicy starling"].(*networkingv1.NetworkPolicy).Spec.Ingress[0].Ports
	if allowed[len(allowed)-1].Port.IntValue() != 7404 {
		t.Errorf("the NetworkPolicy allows the ports %v", allowed)
	}
}

func TestJobResources(t *testing.T) {
	objects := renderObjects(t, `{jobResources: {limits: {memory: 300Mi}}, backup: {archive: "s3://backup", secret: s}}`)
	for name, spec := range podSpecs(objects) {
		limit := spec.Containers[0].Resources.Limits.Memory().String()
		if isJob := strings.Contains(name, "Job "); isJob != (limit == "300Mi") {
			t.Errorf("%s has the memory limit %s", name, limit)
		}
	}
}

func TestServiceMonitor(t *testing.T) {
	objects := renderObjects(t, "{tls: {enabled: true}, serviceMonitor: {enabled: true, tokenSecret: scraper}}")
	got := fmt.Sprint((*objects["ServiceMonitor starling"].(*map[string]any))["spec"].(map[string]any)["endpoints"])
	want := "[map[authorization:map[credentials:map[key:token name:scraper]] port:http " +
		"relabelings:[map[action:replace replacement:starling/default/starling targetLabel:job]] scheme:https " +
		"tlsConfig:map[ca:map[secret:map[key:ca.crt name:starling-node-tls]] serverName:starling.default.svc]]]"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestPrometheusRule(t *testing.T) {
	text, err := os.ReadFile(repoRoot + "/deploy/monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var want map[string]any
	if err := yaml.Unmarshal(text, &want); err != nil {
		t.Fatal(err)
	}
	for _, monitor := range []string{"true", "false"} {
		objects := renderObjects(t,
			"{prometheusRule: {enabled: true, labels: {release: prom}}, serviceMonitor: {enabled: "+monitor+"}}")
		rule := *objects["PrometheusRule starling"].(*map[string]any)
		if !reflect.DeepEqual(rule["spec"], want) {
			t.Errorf("the rules differ from deploy/monitoring/alerts.yaml: %v", rule["spec"])
		}
		if got := fmt.Sprint(rule["metadata"]); got != "map[labels:map[release:prom] name:starling]" {
			t.Errorf("the metadata is %s", got)
		}
	}
}

func TestInvalidValues(t *testing.T) {
	for values, want := range map[string]string{
		"zoneLabels: 5":         "zoneLabels",
		"replicas: -1":          "replicas",
		"tls: {enable: true}":   "enable",
		"antiAffinity: soft":    "antiAffinity",
		"settings: {a: {b: c}}": "settings",
		"replicas: 2":           "founders (3) must not exceed replicas (2)",
		"tls: {hosts: [a]}":     "tls.hosts requires tls.enabled",
		"tls: {adminSecret: a}": "tls.adminSecret requires tls.secret",
		"{tls: {enabled: true}, controller: {enabled: false}}":                    "tls.enabled requires the controller",
		"serviceAccount: {annotations: {a: b}}":                                   "requires serviceAccount.create",
		"{settings: {pprof: on}, extraEnv: [{name: STARLING_PPROF, value: 'x'}]}": "set by both",
		"backup: {serviceAccount: writer}":                                        "move its value to serviceAccount.name",
		"prometheusRule: {enable: true}":                                          "enable",
		"strictSelectors: always":                                                 "strictSelectors",
		"api: {hosts: [a]}":                                                       "api.hosts requires api.enabled",
		"{api: {enabled: true}, settings: {api-addr: ':80'}}":                     "cannot be combined",
		"settings: {log-level: warn, log_level: info}":                            "another spelling",
	} {
		if _, err := renderFiles(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", values, err, want)
		}
	}
}

// TestUnknownValuesOnlyWarn checks that an unknown key causes only a warning, so that values files that
// earlier charts accepted keep working.
func TestUnknownValuesOnlyWarn(t *testing.T) {
	for values, want := range map[string]bool{"": false, "{replica: 5, storage: {mode: x}}": true} {
		files, err := renderFiles(t, values)
		notes := files["starling/templates/NOTES.txt"]
		if err != nil || strings.Contains(notes, "does not use") != want || want && !strings.Contains(notes, ": replica") {
			t.Errorf("%q: got error %v and the notes\n%s", values, err, notes)
		}
	}
}

// TestPreviousValuesFile checks that the values.yaml of each release with a chart renders the same
// objects as the current defaults.
func TestPreviousValuesFile(t *testing.T) {
	for _, r := range release.All[1:] {
		t.Run(r.Name, func(t *testing.T) { checkValuesFileOf(t, r) })
	}
}

func checkValuesFileOf(t *testing.T, r release.Release) {
	r.RequireCommit(t, repoRoot)
	cmd := exec.Command("git", "show", r.Commit+":deploy/helm/values.yaml")
	cmd.Stderr = os.Stderr
	values, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	got, want := renderObjects(t, string(values)), renderObjects(t, "")
	// This annotation hashes the values themselves, from which Helm removes a key that a file sets to null.
	for _, objects := range []map[string]any{got, want} {
		delete(objects["Deployment starling-controller"].(*appsv1.Deployment).Spec.Template.Annotations, "checksum/release")
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%v\nwant\n%v", got, want)
	}
}

// allWorkloads are values with which the chart renders every kind of pod.
const allWorkloads = `selfHealing: {enabled: true}, backup: {archive: "s3://backup", secret: s}, provision: [bucket create a]`

func TestPodSecurityContext(t *testing.T) {
	const seccomp = `"seccompProfile":{"type":"RuntimeDefault"}`
	const fixed = `{"runAsUser":65532,"runAsGroup":65532,"runAsNonRoot":true,"fsGroup":65532,` + seccomp + "}"
	for value, want := range map[string]string{
		"{}":                                  fixed,
		"null":                                fixed, // as with --reuse-values of a release without the value
		"{runAsNonRoot: true}":                `{"runAsNonRoot":true,` + seccomp + "}",
		"{runAsUser: 1000680000, fsGroup: 0}": `{"runAsUser":1000680000,"runAsNonRoot":true,"fsGroup":0,` + seccomp + "}",
	} {
		for name, spec := range podSpecs(renderObjects(t, "{podSecurityContext: "+value+", "+allWorkloads+"}")) {
			context := *spec.SecurityContext
			if (context.FSGroupChangePolicy != nil) != strings.HasPrefix(name, "StatefulSet") {
				t.Errorf("%s: %s has the fsGroupChangePolicy %v", value, name, context.FSGroupChangePolicy)
			}
			context.FSGroupChangePolicy = nil
			if got, _ := json.Marshal(context); string(got) != want {
				t.Errorf("%s: %s has the security context %s, want %s", value, name, got, want)
			}
		}
	}
}

// TestPodLabelsAndPriority checks that the values reach all pods, and change no selector.
func TestPodLabelsAndPriority(t *testing.T) {
	const values = `podLabels: {team: "007", app.kubernetes.io/component: "no"}, priorityClassName: "1"`
	got, want := renderObjects(t, "{"+values+", "+allWorkloads+"}"), renderObjects(t, "{"+allWorkloads+"}")
	for name, pod := range podTemplates(got) {
		if pod.Labels["team"] != "007" || pod.Labels["app.kubernetes.io/component"] != "no" || pod.Spec.PriorityClassName != "1" {
			t.Errorf("%s has the labels %v and the priority class %q", name, pod.Labels, pod.Spec.PriorityClassName)
		}
		delete(pod.Labels, "team")
		delete(pod.Labels, "app.kubernetes.io/component")
		pod.Spec.PriorityClassName = ""
	}
	for name, object := range want {
		// The names of Jobs and an annotation of the Deployment contain checksums.
		if kind, _, _ := strings.Cut(name, " "); kind != "Job" && kind != "Deployment" && !reflect.DeepEqual(got[name], object) {
			t.Errorf("%s has changed further:\n%v", name, got[name])
		}
	}
	for _, label := range []string{
		"app.kubernetes.io/name", "app.kubernetes.io/component", "starling-db.github.io/role",
		"controller-revision-hash", "topology.kubernetes.io/zone", "batch.kubernetes.io/controller-uid",
	} {
		_, err := renderFiles(t, "{zones: [a], podLabels: {"+label+": x}}")
		if err == nil || !strings.Contains(err.Error(), "podLabels cannot set "+label) {
			t.Errorf("%s: got error %v", label, err)
		}
	}
}
