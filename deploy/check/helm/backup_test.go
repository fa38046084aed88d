package helm_test

import (
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/proctest"
)

// cronPods returns the pod templates of the CronJobs, by CronJob name.
func cronPods(t *testing.T, objects map[string]any) map[string]*corev1.PodTemplateSpec {
	t.Helper()
	pods := map[string]*corev1.PodTemplateSpec{}
	for _, object := range objects {
		job, ok := object.(*batchv1.CronJob)
		if !ok {
			continue
		}
		pod := &job.Spec.JobTemplate.Spec.Template
		checkPodTemplate(t, pod)
		if len(strings.Fields(job.Spec.Schedule)) != 5 || job.Spec.ConcurrencyPolicy != batchv1.ForbidConcurrent {
			t.Errorf("%s has schedule %q and concurrency policy %q", job.Name, job.Spec.Schedule, job.Spec.ConcurrencyPolicy)
		}
		if pod.Labels["app.kubernetes.io/name"] == "starling" {
			t.Errorf("%s: the Service routes to its pod", job.Name)
		}
		pods[job.Name] = pod
	}
	return pods
}

func TestBackupValues(t *testing.T) {
	objects := renderObjects(t,
		`{tls: {secret: certs}, backup: {archive: "s3://backup/prod", secret: nodes, maintenanceSecret: deleter,
		credentialsSource: web-identity, maintenanceServiceAccount: janitor, privateCA: true,
		keep: 35d, lock: 14d, drillBucket: carts, verifySchedule: ""}, serviceAccount: {name: writer}}`)
	set := objects["StatefulSet starling"].(*appsv1.StatefulSet)
	c := checkedServerConfig(t, set)
	if c.Archive != "s3://backup/prod" || c.ArchiveKey != "/backup/key" || c.ArchiveCredentials != "" || c.ArchiveCA != "/backup/ca.crt" ||
		c.ArchiveCredentialsSource != "web-identity" || set.Spec.Template.Spec.ServiceAccountName != "writer" {
		t.Errorf("the node has settings %+v", c)
	}
	got := map[string]string{}
	for name, pod := range cronPods(t, objects) {
		got[name] = fmt.Sprintf("%s with %s as %q", pod.Spec.Containers[0].Args, pod.Spec.Volumes[0].Secret.SecretName, pod.Spec.ServiceAccountName)
	}
	want := map[string]string{
		"starling-prune": "[backup prune s3://backup/prod --key=/backup/key --credentials-source=web-identity --archive-ca=/backup/ca.crt " +
			`--keep=35d --apply --lock=14d] with deleter as "janitor"`,
		"starling-drill": `[drill restore carts] with certs as ""`,
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got CronJobs\n%v\nwant\n%v", got, want)
	}
	// helm upgrade --reuse-values from an older chart has no backup section.
	if pods := cronPods(t, renderObjects(t, "backup: null")); len(pods) != 0 {
		t.Errorf("got %d CronJobs without a backup section", len(pods))
	}
}

func TestInvalidBackupValues(t *testing.T) {
	for values, want := range map[string]string{
		`backup: {archive: /mnt/backup, secret: s}`:                              "must start with s3://",
		`backup: {archive: "s3://backup"}`:                                       "backup.secret is required",
		`backup: {secret: s}`:                                                    "backup.archive is required",
		`backup: {archive: "s3://backup", secret: s, credentialsSource: iam}`:    "backup.credentialsSource must be",
		`{backup: {archive: "s3://backup", secret: s}, settings: {archive: /a}}`: "settings.archive cannot be combined",
	} {
		if _, err := renderFiles(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", values, err, want)
		}
	}
}

// TestCronJobsRun starts a node with the chart's archive settings and runs the CronJobs' commands.
func TestCronJobsRun(t *testing.T) {
	backend := s3mem.New()
	if err := backend.CreateBucket("backup"); err != nil {
		t.Fatal(err)
	}
	s3 := httptest.NewServer(gofakes3.New(backend).Server())
	defer s3.Close()
	archive := "s3://backup/prod?region=us-east-1&endpoint=" + s3.URL
	objects := renderObjects(t, fmt.Sprintf("backup: {archive: %q, secret: s, drillBucket: carts}", archive))

	secret, binary := t.TempDir(), filepath.Join(t.TempDir(), "starling")
	mounted := strings.NewReplacer("=/backup/", "="+secret+"/").Replace
	if err := proctest.Build(repoRoot, "cmd/starling", binary); err != nil {
		t.Fatal(err)
	}
	const credentials = "[default]\naws_access_key_id = dummy\naws_secret_access_key = dummy\n"
	if err := os.WriteFile(filepath.Join(secret, "credentials"), []byte(credentials), 0o440); err != nil {
		t.Fatal(err)
	}
	env := []string{"AWS_EC2_METADATA_DISABLED=true"}
	run := func(wantCode int, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), binary)
		for _, arg := range args {
			cmd.Args = append(cmd.Args, mounted(arg))
		}
		cmd.Env = append(spawn.ServerEnviron(), env...)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != wantCode {
			t.Fatalf("%q: %v, want exit code %d\n%s", args, err, wantCode, out)
		}
		return string(out)
	}
	run(0, "backup", "init", archive, "--key=/backup/key", "--credentials=/backup/credentials")

	nodeEnv := slices.Clone(env)
	for _, v := range objects["StatefulSet starling"].(*appsv1.StatefulSet).Spec.Template.Spec.Containers[0].Env {
		if strings.HasPrefix(v.Name, "STARLING_ARCHIVE") {
			nodeEnv = append(nodeEnv, mounted(v.Name+"="+v.Value))
		}
	}
	c, err := spawn.NewCluster(spawn.Options{Nodes: 1, Name: "chart", Binary: binary, Dir: t.TempDir(), Env: nodeEnv})
	if err != nil {
		t.Fatal(err)
	}
	node := c.Servers[0]
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := node.Stop(time.Minute); err != nil {
			t.Error(err)
		}
	}()
	env = append(env, "STARLING_ADDR="+node.Client)
	run(0, "health", "--wait", "1m")
	run(0, "backup", "enable")
	run(0, "bucket", "create", "carts")
	run(0, "set", "k", "v", "-b", "carts")

	pods := cronPods(t, objects)
	for _, job := range []struct{ name, output string }{
		{"starling-drill", "passed"}, {"starling-prune", "Cluster "}, {"starling-verify", "chart"},
	} {
		if out := run(0, pods[job.name].Spec.Containers[0].Args...); !strings.Contains(out, job.output) {
			t.Errorf("%s printed\n%s\nwant %q", job.name, out, job.output)
		}
	}
}
