//go:build linux

package kubernetes_test

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

// operator acts on a release as its operator or an application would.
type operator struct {
	t         *testing.T
	dir       string
	serviceIP string // of the Service for clients
}

// newImage is built from this tree and is the chart's default.
const newImage = "registry.example/starling:dev"

// documentedImage is the name of newImage in the manual.
const documentedImage = "registry.example/starling:0.9.0"

var buildCLI = sync.OnceValue(func() error { return proctest.Build(repoRoot, "cmd/starling", buildPath("starling")) })

// buildImages builds the binaries of this tree and of the last release.
var buildImages = sync.OnceValue(func() error { return errors.Join(buildCLI(), buildPrevious()) })

func imageBinaries(t *testing.T) map[string]string {
	t.Helper()
	previousRelease.RequireCommit(t, repoRoot)
	if err := buildImages(); err != nil {
		t.Fatal(err)
	}
	return map[string]string{
		newImage: buildPath("starling"), documentedImage: buildPath("starling"), previousImage: buildPath("images/previous"),
	}
}

// useContexts writes the kubeconfig for shell.
func (o *operator) useContexts(namespace string, planes ...*controlPlane) {
	if err := os.WriteFile(o.dir+"/kubeconfig", kubeconfig(namespace, planes...), 0o600); err != nil {
		o.t.Fatal(err)
	}
}

// shell runs a script with helm, kubectl and starling in its PATH. In its working directory,
// "deploy" links to this tree's deploy directory.
func (o *operator) shell(script string) (string, error) {
	work := filepath.Join(o.dir, "work")
	if err := os.Mkdir(work, 0o700); err == nil {
		deploy, _ := filepath.Abs(repoRoot + "/deploy")
		if err := errors.Join(
			os.Symlink(deploy, work+"/deploy"),
			os.Symlink(toolPath("helm"), work+"/helm"),
			os.Symlink(toolPath("kubectl"), work+"/kubectl"),
			os.Symlink(buildPath("starling"), work+"/starling")); err != nil {
			return "", err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.WaitDelay = work, time.Second
	cmd.Env = []string{
		"PATH=" + work + ":" + os.Getenv("PATH"), "HOME=" + work, "KUBECONFIG=" + o.dir + "/kubeconfig",
		"STARLING_ADDR=" + o.serviceIP + ":7400",
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// mustRun runs a script that must succeed, and returns its output.
func (o *operator) mustRun(script string) string {
	o.t.Helper()
	began := time.Now()
	out, err := o.shell(script)
	if err != nil {
		o.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	o.t.Logf("%s (%.0f s)", script, time.Since(began).Seconds())
	return out
}

// mustFail runs a script that must fail with output that contains want.
func (o *operator) mustFail(script, want string) {
	o.t.Helper()
	if out, err := o.shell(script); err == nil || !strings.Contains(out, want) {
		o.t.Fatalf("%s: got error %v, want a failure with %q:\n%s", script, err, want, out)
	}
}

func (o *operator) await(what string, condition func() bool) {
	o.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !condition(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			o.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// ringMembers returns the sorted names of the ring's members, separated by spaces.
func (o *operator) ringMembers(opts ...client.Option) string {
	o.t.Helper()
	c, err := client.Open(o.t.Context(), []string{o.serviceIP + ":7400"}, opts...)
	if err != nil {
		o.t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	ring, err := c.DescribeRing(o.t.Context())
	if err != nil {
		o.t.Fatal(err)
	}
	var names []string
	for _, m := range ring.Members {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// startLoad runs strict quorum reads and writes through the Service. An operation is a single call
// of the Go client with the default timeout, and its failure fails the test. The returned function
// stops the load and checks its history.
func (o *operator) startLoad(opts ...client.Option) (finish func()) {
	t := o.t
	t.Helper()
	profiles := slices.DeleteFunc(slices.Clone(workload.Profiles), func(p workload.Profile) bool {
		return !p.Strict || p.R != 2 || p.W != 2
	})
	addrs := []string{o.serviceIP + ":7400"}
	load, err := workload.Start(context.Background(), addrs, workload.Options{
		Sessions: 2 * len(profiles), Profiles: profiles, ThinkTime: 100 * time.Millisecond, Timeout: 10 * time.Second,
		MaxAttempts: 1, ClientOptions: opts,
		OnCallFailure: func(op *history.Op, err error) { t.Errorf("%s of %s failed: %v", op.Kind, op.Key, err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	stop := sync.OnceValue(load.Finish)
	t.Cleanup(func() { stop() })
	return func() {
		t.Helper()
		run := &history.Run{Buckets: workload.Buckets(), Ops: stop()}
		c, err := client.Open(t.Context(), addrs, opts...)
		if err != nil {
			t.Fatal(err)
		}
		_, err = workload.WaitForHandoff(t.Context(), c, proctest.WaitTimeout)
		if err := errors.Join(err, workload.ReadFinalStates(t.Context(), c, run), c.Close()); err != nil {
			t.Fatal(err)
		}
		for _, v := range check.All(run) {
			t.Error(v)
		}
		if t.Log(history.Summarize(run)); len(run.Ops) < 100 {
			t.Errorf("the load made only %d operations", len(run.Ops))
		}
	}
}

// docShellExample returns the first shell example that contains marker, from the pages about the chart.
func docShellExample(t *testing.T, marker string) string {
	t.Helper()
	return docExample(t, "sh", marker)
}

// docExample is like docShellExample for any language.
func docExample(t *testing.T, language, marker string) string {
	t.Helper()
	for _, name := range []string{"kubernetes.md", "encryption.md", "../reference/upgrade-notes.md"} {
		page, err := os.ReadFile(repoRoot + "/docs/operate/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
			if strings.Contains(block[1], marker) {
				return strings.TrimSpace(block[1])
			}
		}
	}
	t.Fatalf("no example contains %q", marker)
	return ""
}

// adminTLS follows the documentation to obtain an admin certificate.
func (o *operator) adminTLS() client.Option {
	o.t.Helper()
	o.mustRun(docShellExample(o.t, "get secret starling-ca"))
	return client.WithTLS(o.adminTLSConfig())
}

func (o *operator) adminTLSConfig() *tls.Config {
	o.t.Helper()
	config, err := client.LoadTLS(o.dir + "/work/admin")
	if err != nil {
		o.t.Fatal(err)
	}
	return config
}
