package helm_test

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	chartv2 "helm.sh/helm/v4/pkg/chart/v2"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"

	"github.com/starling-db/starling/test/compat/release"
)

func controllerArgs(objects map[string]any) []string {
	return podSpecs(objects)["Deployment starling-controller"].Containers[0].Args
}

// permissions lists what the Roles allow, as "ROLE: VERBS RESOURCES NAMES".
func permissions(objects map[string]any) (all []string) {
	for name, object := range objects {
		if role, ok := object.(*rbacv1.Role); ok {
			for _, r := range role.Rules {
				all = append(all, fmt.Sprint(name, ": ", r.Verbs, r.Resources, r.ResourceNames))
			}
		}
	}
	slices.Sort(all)
	return all
}

func TestIdentityPermissions(t *testing.T) {
	const (
		issuer = "Role starling-controller: [get patch] [configmaps] [starling-issuer]"
		shop   = "Role shop/starling-ca: [get patch] [configmaps] [starling-ca]"
		number = "Role 007/starling-ca: [get patch] [configmaps] [starling-ca]"
		secret = "Role starling-controller: [get] [secrets] [own]"
	)
	for _, c := range []struct {
		tls, identity, args string
		added               []string
	}{
		{"enabled: true", "kubernetes: true", "--publish-issuer", []string{issuer}},
		{"secret: own", "kubernetes: true", "--publish-issuer", []string{issuer}},
		{"enabled: true", `namespaces: [shop, "007", shop]`, "--publish-ca=shop,007", []string{number, shop}},
		{"secret: own", "namespaces: [shop]", "--publish-ca=shop --ca-secret=own", []string{shop, secret}},
	} {
		values := fmt.Sprintf("{tls: {%s}, identity: {%s}}", c.tls, c.identity)
		objects, without := renderObjects(t, values), renderObjects(t, "tls: {"+c.tls+"}")
		added := slices.DeleteFunc(permissions(objects), func(p string) bool { return slices.Contains(permissions(without), p) })
		args := strings.Join(controllerArgs(objects)[len(controllerArgs(without)):], " ")
		if !slices.Equal(added, c.added) || args != c.args {
			t.Errorf("%s adds the permissions %q and the arguments %q", values, added, args)
		}
	}
}

func TestIdentityObjects(t *testing.T) {
	objects := renderObjects(t, "{tls: {enabled: true}, identity: {kubernetes: true, namespaces: [shop]}}")
	for _, name := range []string{"ConfigMap starling-issuer", "ConfigMap shop/starling-ca"} {
		if data := objects[name].(*corev1.ConfigMap).Data; data != nil {
			t.Errorf("%s has data, with which an upgrade would replace the controller's: %v", name, data)
		}
	}
	binding := objects["RoleBinding shop/starling-ca"].(*rbacv1.RoleBinding)
	want := []rbacv1.Subject{{Kind: "ServiceAccount", Name: "starling-controller", Namespace: "default"}}
	if !slices.Equal(binding.Subjects, want) || binding.RoleRef.Kind != "Role" || binding.RoleRef.Name != "starling-ca" {
		t.Errorf("the binding is %v", binding)
	}

	set := nodeStatefulSet(objects)
	pod := set.Spec.Template.Spec
	mount, volume := pod.Containers[0].VolumeMounts[2], pod.Volumes[1]
	if c := checkedServerConfig(t, set); c.OIDCKeys != mount.MountPath+"/keys.json" || mount.Name != volume.Name ||
		volume.ConfigMap.Name != "starling-issuer" || mount.SubPath != "" || *pod.AutomountServiceAccountToken {
		t.Errorf("the node reads its keys from %q, and has the pod %v", c.OIDCKeys, pod)
	}

	args := controllerArgs(objects)
	hosts := args[slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--host=") })]
	for _, host := range []string{"starling.default", "starling.default.svc", "starling.default.svc.cluster.local"} {
		if !slices.Contains(strings.Split(hosts, ","), host) {
			t.Errorf("a pod in another namespace cannot verify %s with %s", host, hosts)
		}
	}
}

func provisionJob(t *testing.T, values string) *batchv1.Job {
	t.Helper()
	for name, object := range renderObjects(t, values) {
		if strings.HasPrefix(name, "Job starling-provision-") {
			return object.(*batchv1.Job)
		}
	}
	return nil
}

func TestProvisionJob(t *testing.T) {
	job := provisionJob(t, `{tls: {enabled: true}, zones: [a, b], replicas: "2", founders: 1, controller: {image: new},
		provision: ["bucket  create 007", "user grant a read --prefix '$(STARLING_ADDR): {{ x }} #\"é$$'"]}`)
	checkPodTemplate(t, &job.Spec.Template)
	pod := job.Spec.Template.Spec
	want := []string{
		"kubernetes", "provision", "--members=4", "bucket  create 007",
		`user grant a read --prefix '$$(STARLING_ADDR): {{ x }} #"é$$$$'`, // the kubelet replaces $$ with $
	}
	if c := pod.Containers[0]; !slices.Equal(c.Args, want) || c.Command != nil || c.Image != "new" {
		t.Errorf("the Job runs %q %q in %s", c.Command, c.Args, c.Image)
	}
	// Kubernetes accepts a podFailurePolicy only with this restart policy.
	if pod.Volumes[0].Secret.SecretName != "starling-admin-tls" || *pod.AutomountServiceAccountToken ||
		pod.RestartPolicy != corev1.RestartPolicyNever || job.Annotations["helm.sh/hook"] != "" {
		t.Errorf("the Job is %v", job)
	}
	if provisionJob(t, "provision: [bucket create a]").Name == provisionJob(t, "provision: [bucket create b]").Name {
		t.Error("the Job keeps its name when its immutable pod changes")
	}
}

func TestInvalidIdentityValues(t *testing.T) {
	const on = "tls: {enabled: true}, identity: {kubernetes: true}"
	for values, want := range map[string]string{
		"identity: {kubernetes: true}":                                                 "identity requires TLS",
		"identity: {namespaces: [shop]}":                                               "identity requires TLS",
		"settings: {oidc-issuers: 'https://a.test'}":                                   "require TLS",
		on + ", settings: {tls: accept}":                                               "require TLS",
		on + ", settings: {client-tls: off}":                                           "require TLS",
		on + ", settings: {oidc-keys: /k}":                                             "cannot be combined",
		"identity: {namespace: shop}":                                                  "namespace",
		"identity: {namespaces: ['a,b']}":                                              "/identity/namespaces/0",
		"provision: [{bucket create: a}]":                                              "/provision/0",
		"provision: [starling bucket create a]":                                        "a line must start with",
		"provision: [user grant app view]":                                             "require TLS",
		on + ", provision: [bucket create a, user token admin]":                        `cannot run "user token admin"`,
		"tls: {secret: s}, identity: {kubernetes: true}, controller: {enabled: false}": "requires the controller",
	} {
		if _, err := renderFiles(t, "{"+values+"}"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", values, err, want)
		}
	}
}

// TestReusedValuesChangeNothing renders the last release's values with its own chart, and with this chart
// as helm upgrade --reuse-values does, which ignores the new values.yaml. All objects must be the same,
// except for a renamed variable and for selectors, which the old chart narrows only with access to the cluster.
func TestReusedValuesChangeNothing(t *testing.T) {
	last := release.All[len(release.All)-1]
	last.RequireCommit(t, repoRoot)
	dir := t.TempDir() + "/last"
	if err := last.Export(repoRoot, dir, "deploy/helm"); err != nil {
		t.Fatal(err)
	}
	oldChart, newChart := loadChart(t, dir), loadChart(t, repoRoot)
	newChart.Values = oldChart.Values
	for _, file := range oldChart.Templates {
		file.Data = bytes.ReplaceAll(file.Data, []byte("STARLING_RENEW"), []byte("STARLING_WIPE_AND_REJOIN"))
	}
	for _, values := range []string{
		`{insecure: private, settings: {insecure: "off"}}`,
		`{tls: {enabled: true}, api: {enabled: true}, selfHealing: {enabled: true}, backup: {archive: "s3://b", secret: s}}`,
	} {
		got := comparableObjects(t, newChart, values)
		want := comparableObjects(t, oldChart, "{strictSelectors: true, "+values[1:])
		if names := slices.Sorted(maps.Keys(got)); !slices.Equal(names, slices.Sorted(maps.Keys(want))) {
			t.Errorf("%s: the chart has the objects %q", values, names)
		}
		for name := range want {
			if !reflect.DeepEqual(got[name], want[name]) {
				a, _ := yaml.Marshal(got[name])
				b, _ := yaml.Marshal(want[name])
				t.Errorf("%s: %s is\n%s\nand was\n%s", values, name, a, b)
			}
		}
	}
}

// comparableObjects renders a chart, and removes the checksums of the templates' text from the objects.
func comparableObjects(t *testing.T, c *chartv2.Chart, values string) map[string]any {
	t.Helper()
	files, err := renderChart(t, c, nil, values)
	if err != nil {
		t.Fatal(err)
	}
	objects := map[string]any{}
	for name, object := range decodeFiles(t, files) {
		switch o := object.(type) {
		case *appsv1.Deployment:
			o.Spec.Template.Annotations = nil
		case *batchv1.Job:
			o.Name, _, _ = strings.Cut(o.Name, "-1-")
			name = "Job " + o.Name
		}
		objects[name] = object
	}
	return objects
}
