//go:build linux

package kubernetes_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

// This file contains helpers that act on a namespace as an operator or an application would.

// newImage is built from this tree and is the chart's default. oldImage is the previous release.
const newImage, oldImage = "registry.example/starling:dev", "registry.example/starling:old"

// buildImages builds the binaries of this tree and of the previous release. It leaves that
// release's sources in the directory "old".
var buildImages = sync.OnceValue(func() error {
	return errors.Join(
		proctest.Build(repoRoot, "cmd/starling", sharedPlane.path("starling")),
		release.Second.ExportSources(repoRoot, sharedPlane.path("old")),
		proctest.Build(sharedPlane.path("old"), "cmd/starling", sharedPlane.path("starling-old")))
})

func imageBinaries(t *testing.T) map[string]string {
	t.Helper()
	release.Second.RequireCommit(t, repoRoot)
	if err := buildImages(); err != nil {
		t.Fatal(err)
	}
	return map[string]string{
		newImage: sharedPlane.path("starling"), oldImage: sharedPlane.path("starling-old"),
		"registry.example/starling:0.5.0": sharedPlane.path("starling"), // the tag that the docs use
	}
}

// shell runs a script with helm, kubectl and starling in its PATH. In its working directory,
// "deploy" links to this tree's deploy directory and "old" to the previous release's.
func (ns *namespace) shell(script string) (string, error) {
	work := filepath.Join(ns.dir, "work")
	if err := os.Mkdir(work, 0o700); err == nil {
		deploy, _ := filepath.Abs(repoRoot + "/deploy")
		config, err := os.ReadFile(sharedPlane.path("kubeconfig"))
		config = []byte(strings.Replace(string(config), "user: test}", "user: test, namespace: "+ns.name+"}", 1))
		if err := errors.Join(err, os.WriteFile(work+"/kubeconfig", config, 0o600),
			os.Symlink(deploy, work+"/deploy"), os.Symlink(sharedPlane.path("old/deploy"), work+"/old"),
			os.Symlink(sharedPlane.toolPath("helm"), work+"/helm"),
			os.Symlink(sharedPlane.toolPath("kubectl"), work+"/kubectl"),
			os.Symlink(sharedPlane.path("starling"), work+"/starling")); err != nil {
			return "", err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.WaitDelay = work, time.Second
	cmd.Env = []string{
		"PATH=" + work + ":" + os.Getenv("PATH"), "HOME=" + work, "KUBECONFIG=" + work + "/kubeconfig",
		"STARLING_ADDR=" + ns.serviceIP() + ":7400",
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// mustRun runs a script that must succeed, and returns its output.
func (ns *namespace) mustRun(script string) string {
	ns.t.Helper()
	began := time.Now()
	out, err := ns.shell(script)
	if err != nil {
		ns.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	ns.t.Logf("%s (%.0f s)", script, time.Since(began).Seconds())
	return out
}

// mustFail runs a script that must fail with output that contains want.
func (ns *namespace) mustFail(script, want string) {
	ns.t.Helper()
	if out, err := ns.shell(script); err == nil || !strings.Contains(out, want) {
		ns.t.Fatalf("%s: got error %v, want a failure with %q:\n%s", script, err, want, out)
	}
}

func (ns *namespace) await(what string, condition func() bool) {
	ns.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !condition(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			ns.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// podLogContains reports whether the log of a pod whose name starts with prefix contains text.
func (ns *namespace) podLogContains(prefix, text string) bool {
	logs, _ := filepath.Glob(ns.dir + "/pods/" + prefix + "*.log")
	return slices.ContainsFunc(logs, func(file string) bool {
		log, _ := os.ReadFile(file)
		return strings.Contains(string(log), text)
	})
}

// ringMembers returns the sorted names of the ring's members, separated by spaces.
func (ns *namespace) ringMembers(opts ...client.Option) string {
	ns.t.Helper()
	c, err := client.Open(ns.t.Context(), []string{ns.serviceIP() + ":7400"}, opts...)
	if err != nil {
		ns.t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	ring, err := c.DescribeRing(ns.t.Context())
	if err != nil {
		ns.t.Fatal(err)
	}
	var names []string
	for _, m := range ring.Members {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// requireNodes checks that there are n ready pods with the given image, and that they are exactly the
// members of the ring.
func (ns *namespace) requireNodes(n int, image string, opts ...client.Option) {
	ns.t.Helper()
	ns.await("the pods of departed nodes are deleted", func() bool { return len(ns.nodes()) <= n })
	if pods, members := ns.nodeNames(), ns.ringMembers(opts...); pods != members || len(ns.endpoints()) != n {
		ns.t.Fatalf("the pods are %q, %d of them ready, and the members are %q; want %d of each",
			pods, len(ns.endpoints()), members, n)
	}
	for name, s := range ns.nodes() {
		if s.container().Image != image {
			ns.t.Errorf("pod %s runs %s, want %s", name, s.container().Image, image)
		}
	}
}

// startLoad runs strict quorum reads and writes through the Service. An operation is a single call
// of the Go client with the default timeout, and its failure fails the test. The returned function
// stops the load and checks its history.
func (ns *namespace) startLoad(opts ...client.Option) (finish func()) {
	t := ns.t
	t.Helper()
	profiles := slices.DeleteFunc(slices.Clone(workload.Profiles), func(p workload.Profile) bool {
		return !p.Strict || p.R != 2 || p.W != 2
	})
	addrs := []string{ns.serviceIP() + ":7400"}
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
