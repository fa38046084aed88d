//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

func TestMain(m *testing.M) {
	code := m.Run()
	if err := proctest.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

// composeStepTimeout is the timeout for each step of the compose test. It only needs to be long enough for
// a busy machine.
const composeStepTimeout = 90 * time.Second

// composeFixture is a test fixture for the compose cluster that is shipped to users. It tracks the values
// written to the cluster.
type composeFixture struct {
	*testing.T
	*project
	containerIDs []string
	binary       string
	client       *client.Client
	wantValues   map[string]string
	stepStart    time.Time // start of the current step
}

// TestShippedCluster starts the cluster in deploy/docker-compose.yml and uses it from the host. It
// disconnects one node, kills another, and checks the behavior that docs/operate/install.md
// describes.
func TestShippedCluster(t *testing.T) {
	long.Test(t)
	requireEngine(t)
	s := startComposeFixture(t)
	s.logStep("started")
	s.writeItems("before", 40)
	s.readAll("with all nodes", client.All)
	s.logStep("written and read")
	s.checkUnprivileged()
	s.awaitHealthy()
	s.logStep("unprivileged and healthy")

	const unplugged, killed = 3, 4
	s.must(s.setContainerConnected(unplugged, s.containerIDs[unplugged], false))
	s.docker("kill", "-s", "KILL", s.containerIDs[killed])
	s.readAll("with two nodes down", client.Quorum)
	s.writeItems("meanwhile", 40)
	s.readAll("written with two nodes down", client.Quorum)
	s.awaitHints()
	s.logStep("written and read with two nodes down")

	s.must(s.setContainerConnected(unplugged, s.containerIDs[unplugged], true))
	s.ensureUp()
	_, err := workload.WaitForHandoff(s.Context(), s.client, composeStepTimeout)
	s.must(err)
	s.readFromAllOwners()
	s.logStep("hints delivered")
	s.crash(1)
	s.logStep("crashed")

	s.stopAll()
	s.logStep("stopped")
	s.compose("down")
	s.containerIDs = nil
	s.ensureUp()
	s.readAll("after down and up", client.Quorum)
	s.readFromAllOwners()
	s.logStep("started again")

	s.leave(0) // the bootstrap node, which must not bootstrap a second cluster
	s.logStep("left")
}

// TestShippedClusterWithTLS starts the cluster with deploy/docker-compose.tls.yml, and connects
// from the host with the certificates that the cluster generated.
func TestShippedClusterWithTLS(t *testing.T) {
	long.Test(t)
	requireEngine(t)
	p, err := newProject(t.Context(), t.TempDir(), "starling-tls")
	if err != nil {
		t.Fatal(err)
	}
	p.files = slices.Insert(p.files, 1, filepath.Join(p.root, "deploy/docker-compose.tls.yml"))
	s := &composeFixture{T: t, project: p, stepStart: time.Now()}
	s.must(s.buildImage())
	t.Cleanup(s.tearDown)
	s.containerIDs, err = s.up()
	s.must(err)
	certs := t.TempDir()
	for _, file := range []string{"ca.crt", "admin.crt", "admin.key"} {
		s.docker("cp", s.containerIDs[0]+":/certs/"+file, certs)
	}
	security, err := client.LoadTLS(certs)
	s.must(err)
	key := client.NewKey("greeting", "")
	var c *client.Client
	s.eventually("a value is on all owners", func(ctx context.Context) error {
		if c == nil {
			if c, err = client.Open(ctx, s.ClientAddrs(), client.WithTLS(security)); err != nil {
				return err
			}
		}
		_, err := c.Put(ctx, "default", key, []byte("hello"), client.W(client.All), client.Strict())
		return err
	})
	defer func() { s.must(c.Close()) }()
	if got, err := c.Get(t.Context(), "default", key, client.R(client.All)); err != nil || len(got.Versions) != 1 {
		t.Errorf("%v, %v", got, err)
	}
	plaintextClient, err := client.Open(t.Context(), s.ClientAddrs())
	if err == nil {
		_, err = plaintextClient.Get(t.Context(), "default", key)
		s.must(plaintextClient.Close())
	}
	if !errors.Is(err, client.ErrPermission) {
		t.Errorf("without a certificate: %v", err)
	}
}

func startComposeFixture(t *testing.T) *composeFixture {
	t.Helper()
	p, err := newProject(t.Context(), t.TempDir(), "starling-test")
	if err != nil {
		t.Fatal(err)
	}
	s := &composeFixture{T: t, project: p, wantValues: map[string]string{}, stepStart: time.Now()}
	s.must(proctest.StatSources())
	s.must(s.buildImage())
	s.logStep("built")
	t.Cleanup(s.tearDown)
	s.ensureUp()
	s.binary = s.hostBinary()
	if s.client, err = client.Open(t.Context(), s.ClientAddrs()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.client.Close() }) // never fails
	return s
}

// hostBinary returns the path of a starling binary that runs on the host. On Linux, it is copied
// from the image.
func (s *composeFixture) hostBinary() string {
	s.Helper()
	if runtime.GOOS != "linux" {
		path, err := proctest.Binary()
		s.must(err)
		return path
	}
	path := filepath.Join(s.TempDir(), "starling")
	s.docker("cp", s.containerIDs[0]+":/starling", path)
	return path
}

// logStep logs the time elapsed since the previous step.
func (s *composeFixture) logStep(done string) {
	s.Helper()
	s.Logf("%s: %v", done, time.Since(s.stepStart).Round(time.Millisecond))
	s.stepStart = time.Now()
}

func (s *composeFixture) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *composeFixture) docker(args ...string) string {
	s.Helper()
	out, err := docker(args...)
	s.must(err)
	return out
}

func (s *composeFixture) compose(args ...string) string {
	s.Helper()
	out, err := s.runCompose(args...)
	s.must(err)
	return out
}

// runCLI runs the binary on this machine, against all nodes.
func (s *composeFixture) runCLI(args ...string) (string, error) {
	return runCommandContext(s.Context(), nil,
		[]string{"STARLING_ADDR=" + strings.Join(s.ClientAddrs(), ",")}, s.binary, args...)
}

// eventually retries try until it succeeds or composeStepTimeout expires. Retries are needed because any single
// request may fail while nodes stop and start.
func (s *composeFixture) eventually(what string, try func(ctx context.Context) error) {
	s.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(s.Context(), composeStepTimeout)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil {
			if took := time.Since(began); took > time.Second {
				s.Logf("%s: took %v", what, took.Round(time.Millisecond))
			}
			return
		}
		if !workers.Sleep(ctx, pollInterval) {
			s.Fatalf("%s: not within %v: %v", what, composeStepTimeout, err)
		}
	}
}

// ensureUp starts any stopped nodes, checks that existing containers are reused, and waits until all
// nodes are ready.
func (s *composeFixture) ensureUp() {
	s.Helper()
	ids, err := s.up()
	s.must(err)
	if s.containerIDs != nil && !slices.Equal(s.containerIDs, ids) {
		s.Errorf("compose up created new containers: %v, want %v", ids, s.containerIDs)
	}
	s.containerIDs = ids
	s.awaitNodesReady()
}

func (s *composeFixture) awaitNodesReady() {
	s.Helper()
	s.eventually("all nodes take requests", func(ctx context.Context) error {
		var errs []error
		for _, at := range s.nodeAddrs {
			errs = append(errs, probe.Ready(ctx, at))
		}
		return errors.Join(errs...)
	})
}
