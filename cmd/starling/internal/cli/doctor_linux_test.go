package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/proctest"
)

// Test cases for the problems in the troubleshooting guide. startupProblems is keyed by part of the
// documented message. Each case provokes its problem and returns the doctor's output, which must
// contain the message and the remedy. runtimeProblems lists the headings of the other problems.
var (
	startupProblems = map[string]struct {
		provoke func(*testing.T) string
		helps   string
	}{
		"unknown setting":              {provokeUnknownSetting, "STARLING_NAEM"},
		"port:":                        {provokePortInUse, "choose another address with --peer-addr"},
		"is in use by another process": {provokeDirInUse, "the node is already running"},
		"belongs to cluster":           {provokeWrongCluster, "--cluster"},
		"has format": {
			provokeNewerFormat, "use the Starling version that wrote the data",
		},
		"features of a newer version":  {provokeNewerMetadata, "the same version as the other nodes"},
		"is a copy of another running": {provokeFence(storage.DuplicateMarker), "delete the file DUPLICATE"},
		"as permanently lost":          {provokeFence(storage.LostMarker), "empty data directory"},
		"was created for cluster":      {provokeOtherClustersCA, "--cluster shop"},
		"replace the old cluster member": {
			provokeDamagedIdentity, "replace the old cluster member with this node",
		},
		"other machines could read":                {provokeUnprotectedPort, "--insecure private"},
		"no space left on":                         {provokeDiskFull, "free up space"},
		"no network interface has a usable":        {provokeNoInterface, "set --client-advertise"},
		"is not among this machine's addresses":    {provokeForeignAddr, "set --host or --peer-addr"},
		"no vote from node":                        {provokeWrongPeerAddr, "--peer-advertise"},
		"waiting for more nodes":                   {provokeTooFewNodes, "start the other nodes"},
		"waiting for the bootstrap node":           {provokeNoBootstrapNode, "start the bootstrap node"},
		"two nodes have the name":                  {provokeDuplicateNames, "a unique --name"},
		"another --bootstrap-expect":               {provokeExpectMismatch, "same --bootstrap-expect"},
		"not in a cluster yet; add it":             {provokeNoBootstrapExpect, "bootstrap a cluster first"},
		"found no node of this cluster":            {provokeUnreachableSeed, "set --join"},
		"not in the existing cluster yet":          {provokeNotYetJoined, "starling cluster join"},
		"another node of the cluster has the name": {provokeNameTaken, "use a different --name"},
		"waiting to reach another member":          {provokeMetadataLoss, "a running member to --join"},
	}
	runtimeProblems = []string{
		"Clock skew", "Full disk", "Disk failure", "Quorum errors", "Growing hint backlog",
		"Overload", "Process stalls",
	}
)

var (
	documentedMessagePattern = regexp.MustCompile("(?m)^\\| (`.*?|The system error .*?) \\|")
	documentedHeadingPattern = regexp.MustCompile(`(?m)^### (.*)$`)
)

// documentedProblems returns the "Common problems" section of the troubleshooting guide.
func documentedProblems(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/operate/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	_, part, _ := strings.Cut(string(text), "\n## Common problems\n")
	part, _, found := strings.Cut(part, "\n## ")
	if !found {
		t.Fatal("the manual has no section on common problems")
	}
	return part
}

// TestDoctorCoversDocumentedProblems checks that the cases match the troubleshooting guide.
func TestDoctorCoversDocumentedProblems(t *testing.T) {
	manual := documentedProblems(t)
	rows := documentedMessagePattern.FindAllStringSubmatch(manual, -1)
	if len(rows) != len(startupProblems) {
		t.Errorf("the manual has %d messages, and %d are provoked", len(rows), len(startupProblems))
	}
	for _, row := range rows {
		provoked := false
		for part := range startupProblems {
			provoked = provoked || strings.Contains(row[1], part)
		}
		if !provoked {
			t.Errorf("no test case provokes %s", row[1])
		}
	}
	var paragraphs []string
	for _, p := range documentedHeadingPattern.FindAllStringSubmatch(manual, -1) {
		paragraphs = append(paragraphs, p[1])
	}
	if want := append([]string{
		"A node does not start", "The cluster does not bootstrap",
	}, runtimeProblems...); !slices.Equal(paragraphs, want) {
		t.Errorf("the manual has %q, and these are provoked: %q", paragraphs, want)
	}
}

func TestDoctorFindsStartupProblems(t *testing.T) {
	markLongAndParallel(t)
	for message, problem := range startupProblems {
		t.Run(message, func(t *testing.T) {
			t.Parallel()
			got := problem.provoke(t)
			if !strings.HasPrefix(got, "fail ") || !strings.Contains(got, message) ||
				!strings.Contains(got, problem.helps) {
				t.Errorf("the doctor's output does not contain both %q and %q:\n%s", message, problem.helps, got)
			}
		})
	}
}

// testConfig returns the settings of a node on free ports.
func testConfig(t *testing.T, name string) config.Config {
	t.Helper()
	c := config.Default()
	c.Name, c.Dir = name, t.TempDir()
	for _, addr := range []*string{&c.ClientAddr, &c.PeerAddr, &c.GossipAddr, &c.HTTPAddr} {
		*addr = "127.0.0.1:0"
	}
	return c
}

// runDoctorNode runs "doctor node" with the given settings, expects a failed check, and returns the
// output.
func runDoctorNode(t *testing.T, c config.Config, environ ...string) string {
	t.Helper()
	args, defaults := []string{"doctor", "node"}, config.Default().Text()
	for i, s := range c.Text() {
		if s != defaults[i] {
			args = append(args, "--"+s[0]+"="+s[1])
		}
	}
	r := cli{environ: environ}.run(t, args...)
	if r.code != cmdenv.ExitCheckFailed {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
	return r.out
}

// "doctor node" must accept both an empty and a used data directory, and modify neither.
func TestDoctorDoesNotModifyNode(t *testing.T) {
	markLongAndParallel(t)
	c := testConfig(t, "a")
	c.BootstrapExpect = 1
	examine := func() {
		t.Helper()
		if r := (cli{}).run(t, "doctor", "node", "--dir", c.Dir, "--name", "other", "--client-addr",
			"127.0.0.1:0", "--peer-addr", "127.0.0.1:0",
			"--gossip-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0"); r.code != cmdenv.ExitOK ||
			!strings.Contains(r.out, "all startup checks passed") {
			t.Fatalf("exit %d: %s%s", r.code, r.out, r.stderr)
		}
	}
	examine()
	if entries, err := os.ReadDir(c.Dir); err != nil || len(entries) > 0 {
		t.Fatalf("the doctor has left %v, %v", entries, err)
	}
	addrs, stop := startNode(t, c)
	cli{environ: []string{"STARLING_ADDR=" + addrs.Client}}.mustRun(t, "set", "greeting", "hello", "--timeout", "1m")
	stop()
	before, err := os.ReadFile(filepath.Join(c.Dir, "STARLING"))
	if err != nil {
		t.Fatal(err)
	}
	examine()
	if after, err := os.ReadFile(filepath.Join(c.Dir, "STARLING")); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the identity was %q, and is %q, %v", before, after, err)
	}
	addrs, _ = startNode(t, c)
	if got := (cli{
		environ: []string{"STARLING_ADDR=" + addrs.Client},
	}).mustRun(t, "get", "greeting", "--timeout", "1m"); got != "hello" {
		t.Errorf("after doctor node: %q", got)
	}
}

// Not even root can create a directory in /proc.
func TestDoctorNodeFindsUncreatableDirectory(t *testing.T) {
	c := testConfig(t, "a")
	c.Dir = "/proc/starling/data"
	if got := runDoctorNode(t, c); !strings.Contains(got, "cannot create the data directory's files in /proc") {
		t.Errorf("got %s", got)
	}
}

func provokeUnknownSetting(t *testing.T) string {
	return runDoctorNode(t, testConfig(t, "a"), "STARLING_NAEM=a")
}

func provokePortInUse(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	c := testConfig(t, "a")
	c.PeerAddr = l.Addr().String()
	return runDoctorNode(t, c)
}

// provokeForeignAddr tries to listen on an address that is reserved for documentation.
func provokeForeignAddr(t *testing.T) string {
	c := testConfig(t, "a")
	c.PeerAddr, c.Insecure = "203.0.113.1:0", true
	return runDoctorNode(t, c)
}

func provokeUnprotectedPort(t *testing.T) string {
	c := testConfig(t, "a")
	c.ClientAddr = ":0"
	return runDoctorNode(t, c)
}

func provokeDirInUse(t *testing.T) string {
	c := testConfig(t, "a")
	startNode(t, c)
	return runDoctorNode(t, c)
}

// bootstrappedNodeConfig bootstraps a cluster in a directory and stops the node.
func bootstrappedNodeConfig(t *testing.T) config.Config {
	t.Helper()
	c := testConfig(t, "a")
	c.BootstrapExpect = 1
	addrs, stop := startNode(t, c)
	cli{}.mustRun(t, "health", "--http-addr", addrs.HTTP, "--wait", "1m")
	stop()
	return c
}

func provokeWrongCluster(t *testing.T) string {
	c := bootstrappedNodeConfig(t)
	c.Cluster = "other"
	return runDoctorNode(t, c)
}

func provokeFence(marker storage.FenceMarker) func(*testing.T) string {
	return func(t *testing.T) string {
		c := bootstrappedNodeConfig(t)
		if err := marker.Write(vfs.Default, c.Dir, time.Minute); err != nil {
			t.Fatal(err)
		}
		return runDoctorNode(t, c)
	}
}

func provokeOtherClustersCA(t *testing.T) string {
	c := shopConfig(t)
	c.Cluster = "store"
	return runDoctorNode(t, c)
}

// editIdentity modifies the identity file of a data directory.
func editIdentity(t *testing.T, c config.Config, change func([]byte) []byte) {
	t.Helper()
	path := filepath.Join(c.Dir, "STARLING")
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, change(text), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func provokeNewerFormat(t *testing.T) string {
	c := bootstrappedNodeConfig(t)
	editIdentity(t, c, func(b []byte) []byte { return bytes.Replace(b, []byte("format: "), []byte("format: 9"), 1) })
	return runDoctorNode(t, c)
}

func provokeDamagedIdentity(t *testing.T) string {
	c := bootstrappedNodeConfig(t)
	editIdentity(t, c, func(b []byte) []byte { return b[:len(b)/2] })
	return runDoctorNode(t, c)
}

// editMetadata modifies a node's cluster metadata.
func editMetadata(t *testing.T, c config.Config, change func([]byte) []byte) {
	t.Helper()
	const name = "cluster/document"
	s, err := storage.Open(storage.Options{Dir: c.Dir})
	if err != nil {
		t.Fatal(err)
	}
	doc, err := s.Meta(name)
	if err == nil && len(doc) == 0 {
		err = errors.New("there is no document")
	}
	if err == nil {
		err = s.SetMeta(name, change(doc))
	}
	if err = errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
}

func provokeNewerMetadata(t *testing.T) string {
	c := bootstrappedNodeConfig(t)
	editMetadata(t, c, func(raw []byte) []byte {
		doc := new(peerpb.ClusterDocument)
		if err := proto.Unmarshal(raw, doc); err != nil {
			t.Fatal(err)
		}
		doc.Needs = 1_000_000
		raw, err := proto.Marshal(doc)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	})
	return runDoctorNode(t, c)
}

func provokeDiskFull(t *testing.T) string {
	c := bootstrappedNodeConfig(t)
	originalDir := c.Dir
	c.Dir = t.TempDir()
	if err := syscall.Mount("tmpfs", c.Dir, "tmpfs", 0, "size=96m"); err != nil {
		t.Skipf("a small file system can't be mounted: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(c.Dir, syscall.MNT_DETACH) })
	if err := os.CopyFS(c.Dir, os.DirFS(originalDir)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(c.Dir, "foreign"), make([]byte, 96<<20), 0o600); !errors.Is(err,
		syscall.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	// Use a subprocess, because Pebble leaks a goroutine if it fails to open a database.
	return runDoctorNodeProcess(t, nil, "--dir", c.Dir, "--client-addr", "127.0.0.1:0", "--peer-addr",
		"127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
		"--http-addr", "127.0.0.1:0")
}

// runDoctorNodeProcess runs "doctor node" in a separate process and returns its output.
func runDoctorNodeProcess(t *testing.T, procAttr *syscall.SysProcAttr, args ...string) string {
	t.Helper()
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(binary, append([]string{"doctor", "node"}, args...)...)
	cmd.SysProcAttr = procAttr
	out, err := cmd.Output()
	if errors.Is(err, syscall.EPERM) {
		t.Skip("this needs root")
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != cmdenv.ExitCheckFailed {
		t.Errorf("the doctor exited with %v", err)
	}
	return string(out)
}

// provokeNoInterface runs the doctor in an empty network namespace.
func provokeNoInterface(t *testing.T) string {
	return runDoctorNodeProcess(t, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}, "--dir",
		t.TempDir(), "--client-addr", ":0", "--insecure", "on")
}

// awaitDoctorOutput reruns the doctor for up to a minute until its output contains the given text,
// and returns the last output. It retries because a new node at first reports only that it is
// starting.
func awaitDoctorOutput(t *testing.T, addrs node.Addrs, message string) (got string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		r := cli{}.run(t, "doctor", "--addr", addrs.Client)
		if got = r.out + r.stderr; strings.Contains(got, message) {
			break
		}
	}
	return got
}

// freeGossipAddr returns a free gossip address, for a node whose address others must know before it
// starts.
func freeGossipAddr(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

// bootstrapConfig returns the settings of the bootstrap node.
func bootstrapConfig(t *testing.T, expect int) config.Config {
	t.Helper()
	c := testConfig(t, "a")
	c.GossipAddr, c.BootstrapExpect = freeGossipAddr(t), expect
	c.Join = []string{c.GossipAddr}
	return c
}

func provokeTooFewNodes(t *testing.T) string {
	addrs, _ := startNode(t, bootstrapConfig(t, 3))
	return awaitDoctorOutput(t, addrs, "waiting for more nodes")
}

func provokeNoBootstrapNode(t *testing.T) string {
	c := testConfig(t, "b")
	c.BootstrapExpect, c.Join = 3, []string{unusedAddr(t)}
	addrs, _ := startNode(t, c)
	return awaitDoctorOutput(t, addrs, "waiting for the bootstrap node")
}

func provokeDuplicateNames(t *testing.T) string {
	first := bootstrapConfig(t, 2)
	addrs, _ := startNode(t, first)
	second := testConfig(t, first.Name)
	second.BootstrapExpect, second.Join = 2, first.Join
	startNode(t, second)
	return awaitDoctorOutput(t, addrs, "two nodes")
}

func provokeWrongPeerAddr(t *testing.T) string {
	first := bootstrapConfig(t, 2)
	addrs, _ := startNode(t, first)
	second := testConfig(t, "b")
	second.BootstrapExpect, second.Join, second.PeerAdvertise = 2, first.Join, addrs.Peer
	startNode(t, second)
	return awaitDoctorOutput(t, addrs, "no vote from node")
}

func provokeExpectMismatch(t *testing.T) string {
	first := bootstrapConfig(t, 2)
	addrs, _ := startNode(t, first)
	second := testConfig(t, "b")
	second.BootstrapExpect, second.Join = 3, first.Join
	startNode(t, second)
	return awaitDoctorOutput(t, addrs, "another --bootstrap-expect")
}

func provokeNoBootstrapExpect(t *testing.T) string {
	addrs, _ := startNode(t, testConfig(t, "a"))
	return awaitDoctorOutput(t, addrs, "not in a cluster yet")
}

func provokeUnreachableSeed(t *testing.T) string {
	c := testConfig(t, "a")
	c.Join = []string{unusedAddr(t)}
	addrs, _ := startNode(t, c)
	return awaitDoctorOutput(t, addrs, "found no node")
}

// startJoiningNode starts a node with the given name next to a single-node cluster.
func startJoiningNode(t *testing.T, name string) node.Addrs {
	t.Helper()
	first := bootstrapConfig(t, 1)
	addrs, _ := startNode(t, first)
	cli{}.mustRun(t, "health", "--http-addr", addrs.HTTP, "--wait", "1m")
	second := testConfig(t, name)
	second.Join = first.Join
	addrs, _ = startNode(t, second)
	return addrs
}

func provokeNotYetJoined(t *testing.T) string {
	return awaitDoctorOutput(t, startJoiningNode(t, "b"), "existing cluster")
}

func provokeNameTaken(t *testing.T) string {
	return awaitDoctorOutput(t, startJoiningNode(t, "a"), "has the name")
}

func provokeMetadataLoss(t *testing.T) string {
	c := bootstrappedNodeConfig(t)
	editMetadata(t, c, func([]byte) []byte { return nil })
	addrs, _ := startNode(t, c)
	return awaitDoctorOutput(t, addrs, "waiting to reach")
}

// expectDiagnosis checks that the doctor reports a problem and its remedy.
func expectDiagnosis(t *testing.T, addrs node.Addrs, message, remedy string) {
	t.Helper()
	if got := awaitDoctorOutput(t, addrs, message); !strings.Contains(got, message) || !strings.Contains(got, remedy) {
		t.Errorf("the doctor's output does not contain both %q and %q:\n%s", message, remedy, got)
	}
}

// TestDoctorFindsRuntimeProblems provokes the problems of a running cluster, one after another.
func TestDoctorFindsRuntimeProblems(t *testing.T) {
	markLongAndParallel(t)
	first := bootstrapConfig(t, 3)
	var ahead atomic.Int64 // clock offset of node c
	var broken atomic.Bool // makes the disk of node b fail
	disk := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() &&
			(op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileWrite) {
			return syscall.EIO
		}
		return nil
	}))
	nodes := []*node.Node{nil, nil, nil}
	for i, o := range []node.Options{
		{Config: first}, {Config: testConfig(t, "b"), FS: disk},
		{Config: testConfig(t, "c"), Now: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }},
	} {
		o.Config.BootstrapExpect, o.Config.Join = 3, first.Join
		n, err := node.Start(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = servercmd.CloseNode(n, o.Config.DrainTimeout) }) // node b's disk has failed
		nodes[i] = n
	}
	for _, n := range nodes {
		cli{}.mustRun(t, "health", "--http-addr", n.Addrs().HTTP, "--wait", "1m")
	}
	addrs := nodes[0].Addrs()
	client := cli{environ: []string{"STARLING_ADDR=" + addrs.Client}}

	ahead.Store(int64(10 * time.Second))
	expectDiagnosis(t, addrs, "its clock differs by", "correct the clock")
	expectDiagnosis(t, addrs, "c has had ", "swapping")

	broken.Store(true)
	for n := 0; nodes[1].Err() == nil && n < 1000; n++ {
		client.run(t, "set", fmt.Sprint("item-", n), "x", "-w", "one")
	}
	expectDiagnosis(t, addrs, "b is stopped after a storage failure", "starling cluster replace b")

	if err := servercmd.CloseNode(nodes[2], first.DrainTimeout); err != nil {
		t.Fatal(err)
	}
	expectDiagnosis(t, addrs, "c has stopped", "run starling doctor node")
	expectDiagnosis(t, addrs, "other nodes store hints for any writes that it misses", "starling cluster replace c")
	expectDiagnosis(t, addrs,
		"2 nodes are down, so a quorum may be unavailable for items that have two replicas on those nodes",
		"starling ring KEY")
}

func TestDoctorFindsAFullDisk(t *testing.T) {
	markLongAndParallel(t)
	c := bootstrapConfig(t, 1)
	c.DiskReserve = 1 << 50
	addrs, _ := startNode(t, c)
	expectDiagnosis(t, addrs, "in reserve", "free up space on the node's disk")
}

func TestDoctorFindsOverload(t *testing.T) {
	markLongAndParallel(t)
	c := bootstrapConfig(t, 1)
	c.MaxInFlight = 1
	addrs, _ := startNode(t, c)
	cli{}.mustRun(t, "health", "--http-addr", addrs.HTTP, "--wait", "1m")
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	load.Go(func() {
		cli{ctx: ctx}.run(t, "bench", "--addr", addrs.Client, "--items", "1000", "--duration",
			"2m", "--max-errors", "1", "--connections", "8")
	})
	defer load.Wait()
	defer stop()
	expectDiagnosis(t, addrs, "is overloaded", "add nodes")
}
