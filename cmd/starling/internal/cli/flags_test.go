package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// flagName returns the name of the first flag in probe, such as "ttl" for "--ttl 7h".
func flagName(probe string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(strings.Fields(probe)[0], "--"), "=")
	return name
}

// globalProbes has the default probe for each global flag. --output and --timeout have no expected
// text, because checkCommand has separate checks for them.
var globalProbes = flagProbes{
	"--addr elsewhere:1":        "dial elsewhere:1",
	"--cert-dir $DIR/nocerts":   "/nocerts",
	"--token-file $DIR/notoken": "/notoken",
	"--datacenter eu":           noVisibleEffect, // it only affects routing, except in reads and writes
	"--timeout 300ms":           "",
	"--output json":             "",
	"--output raw":              "",
}

// Every command must have an entry in flagCases, and that entry must cover all of its flags.
func TestFlagCasesAreComplete(t *testing.T) {
	root := defaultCommandTree()[0]
	root.InitDefaultHelpCmd()
	settings := pflag.NewFlagSet("", pflag.ContinueOnError)
	config.AddFlags(settings)
	unused := maps.Clone(flagCases)
	for _, cmd := range cmdflag.AllCommands(root)[1:] {
		name := commandName(cmd)
		c, ok := flagCases[name]
		delete(unused, name)
		if !ok && (!cmd.HasSubCommands() || cmd.HasAvailableLocalFlags()) {
			t.Errorf("starling %s has no entry in flagCases", name)
		}
		probed := map[string]bool{"help": true}
		for probe := range mergeProbes(globalProbes, c.flags) {
			if probed[flagName(probe)] = true; ok && cmd.Flag(flagName(probe)) == nil {
				t.Errorf("starling %s has no flag for the probe %s", name, probe)
			}
		}
		check := func(f *pflag.Flag) {
			if !probed[f.Name] && (!c.hasConfigFlags || settings.Lookup(f.Name) == nil) {
				t.Errorf("starling %s --%s has no probe in flagCases", name, f.Name)
			}
		}
		cmd.LocalFlags().VisitAll(check)
		cmd.InheritedFlags().VisitAll(check)
		checkTestedInFiles(t, cmd, c.flags)
	}
	if len(unused) > 0 {
		t.Errorf("cases without a command: %v", slices.Collect(maps.Keys(unused)))
	}
}

func checkTestedInFiles(t *testing.T, cmd *cobra.Command, p flagProbes) {
	for flag, evidence := range p {
		if file, ok := strings.CutPrefix(evidence, testedInPrefix); ok {
			if text, err := os.ReadFile(file); err != nil || !bytes.Contains(text, []byte(flag)) {
				t.Errorf("%s %s does not occur in %s (%v)", cmd.CommandPath(), flag, file, err)
			}
		}
	}
}

// TestFlagMatrix runs every command with each of its flags, global ones included, and observes that
// the command either honors the flag or rejects it before it connects.
func TestFlagMatrix(t *testing.T) {
	long.Test(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := newCommandRecorder(t, dir)
		for _, name := range slices.Sorted(maps.Keys(flagCases)) {
			r.checkCommand(name, flagCases[name])
		}
	})
}

func (r *commandRecorder) checkCommand(name string, c flagCase) {
	// Unlike flags, environment variables that do not apply to a command must be ignored.
	if c.rejectedFlags != "" {
		r.environ = []string{"STARLING_DATACENTER=eu", "STARLING_CERT_DIR=/none", "STARLING_TOKEN_FILE=/none"}
		if got := r.run(name, c.args, ""); got.flagRejected() {
			r.t.Errorf("starling %s rejects a variable: %s", name, got.stderr)
		}
		r.environ = nil
	}
	base, todo := r.run(name, c.args, ""), maps.Clone(globalProbes)
	for probe := range c.flags {
		maps.DeleteFunc(todo, func(global, _ string) bool {
			return global == probe || flagName(global) == flagName(probe) && flagName(probe) != "output"
		})
	}
	todo = mergeProbes(todo, c.flags)
	for _, probe := range slices.Sorted(maps.Keys(todo)) {
		evidence := todo[probe]
		if strings.HasPrefix(evidence, testedInPrefix) {
			continue
		}
		line := fmt.Sprintf("starling %s %s %s", name, c.args, probe)
		got := r.run(name, c.args, probe)
		rejects := strings.Fields(c.rejectedFlags)
		switch {
		case slices.Contains(rejects, flagName(probe)),
			slices.Contains(rejects, strings.TrimPrefix(probe, "--output ")):
			if !got.flagRejected() || got.requestLog != "" || got.out != "" {
				r.t.Errorf("%s is not rejected: %v", line, got)
			}
		case got.flagRejected(), strings.Contains(got.stderr, "unsupported option"):
			r.t.Errorf("%s is rejected: %v", line, got)
		case evidence == noVisibleEffect:
		case probe == "--output json":
			if !isJSON(got.out) ||
				got.code != cmdenv.ExitOK && got.out == "" && !strings.Contains(got.stderr, `{"error":`) {
				r.t.Errorf("%s does not print JSON: %v", line, got)
			}
		case probe == "--output raw":
			if tableHeader.MatchString(got.out) {
				r.t.Errorf("%s prints a table: %v", line, got)
			}
		case probe == "--timeout 300ms":
			r.checkTimeout(name, c.args, probe)
		case !got.contains(evidence):
			r.t.Errorf("%s does not show %s: %v", line, evidence, got)
		case base.contains(evidence):
			r.t.Errorf("%s: the command shows %s without the flag, too", line, evidence)
		}
	}
}

// checkTimeout checks that --timeout ends a command long before the default would, both when
// connections hang and when requests do. The clock is that of synctest.
func (r *commandRecorder) checkTimeout(name, args, probe string) {
	for _, stage := range []string{"dial", "request"} {
		r.setStalledStage(stage)
		begun := time.Now()
		got := r.run(name, args, probe)
		if took := time.Since(begun); took > 5*time.Second || stage == "dial" && took < 300*time.Millisecond {
			r.t.Errorf("starling %s %s took %v while each %s hung: %v", name, probe, took, stage, got)
		}
	}
	r.setStalledStage("")
}

var tableHeader = regexp.MustCompile(`(?m)^[A-Z]{2,}( [A-Z]+)*  +[A-Z]+\b`)

// isJSON reports whether text is a sequence of JSON values.
func isJSON(text string) bool {
	for d := json.NewDecoder(strings.NewReader(text)); ; {
		if err := d.Decode(new(any)); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

// observedRun is the result of a command. requestLog records its connections and requests.
type observedRun struct {
	runResult
	requestLog string
}

func (o observedRun) flagRejected() bool {
	return o.code == cmdenv.ExitUsage && strings.Contains(o.stderr, " does not apply to ")
}

func (o observedRun) contains(text string) bool {
	return strings.Contains(o.requestLog+o.out+o.stderr, text)
}

func (o observedRun) String() string {
	return fmt.Sprintf("exit %d\nstdout: %.300s\nstderr: %.300s\nsent: %.600s", o.code, o.out, o.stderr, o.requestLog)
}

// commandRecorder runs commands against one node, and records their requests.
type commandRecorder struct {
	t         *testing.T
	cluster   *memcluster.Cluster
	variables map[string]string
	environ   []string
	numRuns   int

	mu           sync.Mutex
	requestLog   strings.Builder
	stalledStage string
}

// blockedMethods lists the RPC methods that are recorded but not executed, because they would
// change the node that all commands share.
var blockedMethods = strings.Fields(`AbortMove AlterBucket ApplyChanges ChangeKeys Disturb DropBucket Recover
	RestoreBucket RestoreCluster SetArchiving SetBucketDefaults SetBucketLimit SkipNodes StageChanges StartFullBackup`)

func newCommandRecorder(t *testing.T, dir string) *commandRecorder {
	s := scenario{dir: dir}
	r := &commandRecorder{t: t, cluster: memcluster.StartWith(t, s.withArchive(t), "default")}
	c := cli{cluster: r.cluster}
	for _, line := range []string{
		"backup enable", "put twins a", "put twins b", "bucket create counts --conflict linear",
		"bucket create other --conflict linear", "cert init --dir " + filepath.Join(dir, "certs"),
	} {
		c.mustRun(t, strings.Fields(line)...)
	}
	var item render.Item
	ca, err := os.ReadFile(filepath.Join(dir, "certs", "ca.crt"))
	c.mustRun(t, "set", "k", "v")
	if err := errors.Join(err,
		json.Unmarshal([]byte(c.mustRun(t, "get", "k", "-o", "json")), &item),
		os.Mkdir(filepath.Join(dir, "anybody"), 0o700),
		os.WriteFile(filepath.Join(dir, "anybody", "ca.crt"), ca, 0o600),
		os.WriteFile(filepath.Join(dir, "deposit.json"), []byte(depositJSON), 0o600),
		os.WriteFile(filepath.Join(dir, "accounts.json"), []byte(accountsJSON), 0o600),
		os.WriteFile(filepath.Join(dir, "rows.csv"), []byte("id,name\n1,ann\n"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	r.variables = map[string]string{
		"DIR": dir, "CONTEXT": item.Context,
		"TOKEN": strings.TrimSpace(c.mustRun(t, "lease", "acquire", "held", "--ttl", "1d")),
	}
	time.Sleep(10 * time.Second) // for the first objects of the archive
	r.cluster.Intercept(r.intercept)
	return r
}

func (r *commandRecorder) setStalledStage(stage string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stalledStage = stage
}

// record notes an event, and blocks until ctx ends if that stage is stalled.
func (r *commandRecorder) record(ctx context.Context, stage, event string) error {
	r.mu.Lock()
	r.requestLog.WriteString(event + " ")
	stalled := r.stalledStage == stage
	r.mu.Unlock()
	if stalled {
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	return nil
}

func (r *commandRecorder) intercept(ctx context.Context, method string, request any) error {
	if method == "Ring" {
		return nil
	}
	text := strings.Join(strings.Fields(protojson.Format(request.(proto.Message))), "")
	if err := r.record(ctx, "request", method+text); err != nil {
		return err
	}
	changesProbe := method != "ListBuckets" && strings.Contains(text, `"name":"probe"`)
	if slices.Contains(blockedMethods, method) || changesProbe {
		return status.Error(codes.InvalidArgument, "recorded")
	}
	return nil
}

func (r *commandRecorder) dial(ctx context.Context, addr string) (net.Conn, error) {
	if err := r.record(ctx, "dial", "dial "+addr); err != nil {
		return nil, err
	}
	if !slices.Contains(r.cluster.Addrs(), addr) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	return r.cluster.Dial(ctx, addr)
}

// run runs a command, and interrupts it after 12 seconds. In args and probe, $DIR is a directory
// with fixtures, $NEW a path that does not exist, $CONTEXT a context of the item k, and $TOKEN the
// token of the lease "held".
func (r *commandRecorder) run(name, args, probe string) observedRun {
	r.numRuns++
	r.variables["NEW"] = filepath.Join(r.variables["DIR"], fmt.Sprint("new", r.numRuns))
	flags, command, wraps := strings.Cut(args, " -- ")
	words := strings.Fields(name + " " + flags + " " + probe)
	if wraps {
		words = append(words, "--", command)
	}
	for i, word := range words {
		words[i] = os.Expand(word, func(v string) string { return r.variables[v] })
	}
	ctx, cancel := context.WithCancel(r.t.Context()) // a deadline would replace the default timeout
	defer cancel()
	defer time.AfterFunc(12*time.Second, cancel).Stop()
	var out, errs bytes.Buffer
	code := run(ctx, words, cmdenv.Streams{
		In: strings.NewReader(strings.Repeat("a long enough password\n", 2)), Out: &out, Err: &errs,
		Environ: append([]string{"HOME=" + r.variables["DIR"], "STARLING_ADDR=" + r.cluster.Addrs()[0]},
			r.environ...),
		IsTerminal: func(io.Writer) bool { return false }, Dial: r.dial,
	})
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.requestLog.Reset()
	return observedRun{runResult{code, out.String(), errs.String()}, r.requestLog.String()}
}
