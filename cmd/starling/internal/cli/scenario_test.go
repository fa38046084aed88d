package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"
	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// TestScenarios runs each file in testdata/scenarios against a five-node cluster and compares the
// output; -rewrite updates the files. Each command line starts at a full second of the fake clock.
// CONTEXT-1 stands for the first context that was printed. Commands:
//
//	starling [stdin=TEXT] [terminal]   runs the command line below it
//	say NODE LIVENESS                  all nodes report this liveness for NODE
//	lag NODE SEVERITY AGE [rebuilding=N]
//	                                   all nodes report this lag for NODE, with the reason below it
//	loss TIME                          all nodes report TIME of writes as unarchived, with the
//	                                   reason below it
//	vague TIME                         all nodes report that the next exactly restorable second is
//	                                   TIME after the requested one
//	advance TIME                       advances the fake clock
//	fail METHOD REASON CODE            all nodes reject calls to METHOD
//	mend                               undoes fail
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		synctest.Test(t, func(t *testing.T) {
			s := scenario{lags: map[string]*pb.NodeLag{}, dir: t.TempDir()}
			s.cluster = memcluster.StartWith(t, s.withArchive(t), slices.Repeat([]string{"default"}, 5)...)
			s.cluster.InterceptReplies(func(ctx context.Context, method string, reply any) error {
				switch r := reply.(type) {
				case *pb.DescribeArchiveResponse:
					s.fakeArchiveProgress(r)
				case *pb.RestoreBucketResponse:
					if s.inexactFor > 0 {
						r.ExactMs = r.GetAtMs() + s.inexactFor.Milliseconds()
					}
				}
				return fakeLags(s.lags)(ctx, method, reply)
			})
			datadriven.RunTest(t, path, s.run)
		})
	})
}

type scenario struct {
	cluster        *memcluster.Cluster
	lags           map[string]*pb.NodeLag
	contexts       []string // causal contexts printed so far
	dir            string   // contains the archive and its key
	unarchivedFor  time.Duration
	archiveProblem string // the reported reason for loss
	inexactFor     time.Duration
}

// withArchive creates an archive, and returns a function that configures nodes to use it.
func (s *scenario) withArchive(t *testing.T) func(*config.Config) {
	place, key := filepath.Join(s.dir, "archive"), filepath.Join(s.dir, "key")
	cli{}.mustRun(t, "backup", "init", place, "--key", key)
	return func(c *config.Config) { c.Archive, c.ArchiveKey = place, key }
}

// fakeArchiveProgress reports the same archiving progress for all nodes except one with a problem,
// because the real progress differs between runs.
func (s *scenario) fakeArchiveProgress(r *pb.DescribeArchiveResponse) {
	if !r.GetOn() {
		return
	}
	if r.GetFullBackup() != nil {
		r.FromMs = r.GetFullBackup().GetRequestedMs() // a check narrows the range to the first full backup
	}
	r.UntilMs, r.LossMs, r.HeldBackBy = r.GetFromMs()+10_000, s.unarchivedFor.Milliseconds(), ""
	if r.FullBackup = nil; r.GetCheck() != nil {
		r.Check = &pb.ArchiveCheck{
			CheckedMs: r.GetUntilMs(), Restorable: []*pb.TimeRange{{FromMs: r.GetFromMs(), UntilMs: r.GetUntilMs()}},
		}
	}
	for _, n := range r.GetNodes() {
		n.UntilMs = r.GetUntilMs()
		if n.GetName() == "n3" && s.archiveProblem != "" {
			r.HeldBackBy, n.Problem, n.WaitingBytes = n.GetName(), s.archiveProblem, 5<<20
		}
	}
	slices.SortFunc(r.Nodes, func(a, b *pb.NodeArchive) int { return strings.Compare(b.GetName(), a.GetName()) })
}

// fakeLags makes nodes report states that are slow or hard to provoke: the given lags, hints for
// dead nodes, and a slow owner whose fallback was queried.
func fakeLags(lags map[string]*pb.NodeLag) memcluster.Intercept {
	return func(_ context.Context, _ string, reply any) error {
		switch r := reply.(type) {
		case *pb.StatusResponse:
			for _, n := range r.GetNodes() {
				n.Lag = lags[n.GetName()]
				if n.GetLiveness() == pb.Liveness_LIVENESS_DEAD {
					n.Ready, n.HintsWaiting, n.HintBytesWaiting, n.OldestHintMs, n.SilentMs = false,
						12, 3456, 61_000, 75_000
				}
			}
			if r.GetLags() != nil {
				r.Lags = partitionLags()
			}
		case *pb.HintsResponse:
			r.Missing = []string{"n2"}
			r.Hints = []*pb.HintStatus{
				{
					Holder: "n1", HolderId: make([]byte, 16), Target: "n2", TargetId: make([]byte, 16),
					Items: 12, Bytes: 3456, OldestMs: 61_000,
				},
			}
		case *pb.GetResponse:
			fakeSlowRequests(r.GetExplain())
		case *pb.QueryResponse:
			fakeSlowRequests(r.GetExplain())
		}
		return nil
	}
}

func fakeSlowRequests(x *pb.Explain) {
	if x != nil {
		x.Coordinator, x.DurationUs = "n1", 1500
		x.Replicas = []*pb.ReplicaTrace{
			{
				Node: "n1", Zone: "default", Action: "read", AnsweredUs: 700, Outcome: "ok",
				Versions: []*pb.Dot{{Actor: 7, Hlc: 1_700_000_000_000 << 16}},
			},
			{
				Node: "n4", Zone: "default", Fallback: true, HintFor: "n2", Hedged: true,
				Action: "read", AskedUs: 100, Outcome: "pending",
			},
		}
	}
}

// partitionLags returns 22 partitions, of which one is stalled and one is rebuilding.
func partitionLags() []*pb.PartitionLag {
	out := []*pb.PartitionLag{
		{
			N: 3, Partition: 17, AgeMs: 1_860_000,
			Reason: "n2 did not take part in the watermark round: the node is down",
		},
		{N: 3, Partition: 40, AgeMs: 90_000, Rebuilding: true},
	}
	for p := range 20 {
		out = append(out, &pb.PartitionLag{N: 2, Partition: uint32(p), AgeMs: int64(40_000 - 1000*p)})
	}
	return out
}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "starling":
		return s.runCLIDirective(t, d)
	case "say":
		liveness := pb.Liveness_value["LIVENESS_"+strings.ToUpper(d.CmdArgs[1].Key)]
		s.cluster.SetLiveness(d.CmdArgs[0].Key, pb.Liveness(liveness))
	case "lag":
		s.runLagDirective(t, d)
	case "loss":
		s.unarchivedFor, s.archiveProblem = parseDurationArg(t, d), d.Input
	case "vague":
		s.inexactFor = parseDurationArg(t, d)
	case "advance":
		time.Sleep(parseDurationArg(t, d))
	case "fail":
		method, reason := d.CmdArgs[0].Key, pb.Reason(pb.Reason_value["REASON_"+d.CmdArgs[1].Key])
		var code codes.Code
		if err := code.UnmarshalJSON([]byte(`"` + d.CmdArgs[2].Key + `"`)); err != nil {
			t.Fatal(err)
		}
		s.cluster.Intercept(func(_ context.Context, called string, _ any) error {
			if called != method {
				return nil
			}
			return memcluster.ServerError(code, reason, "the server says why", 2, 0, 1)
		})
	case "mend":
		s.cluster.Intercept(nil)
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
	return ""
}

func parseDurationArg(t *testing.T, d *datadriven.TestData) time.Duration {
	t.Helper()
	v, err := time.ParseDuration(d.CmdArgs[0].Key)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func (s *scenario) runLagDirective(t *testing.T, d *datadriven.TestData) {
	age, err := time.ParseDuration(d.CmdArgs[2].Key)
	if err != nil {
		t.Fatal(err)
	}
	exchange := int64(5000)
	lag := &pb.NodeLag{
		Severity:   pb.Severity(pb.Severity_value["SEVERITY_"+strings.ToUpper(d.CmdArgs[1].Key)]),
		ExchangeMs: &exchange, Mended: 7,
		Worst: &pb.PartitionLag{N: 3, Partition: 17, AgeMs: age.Milliseconds(), Reason: d.Input},
	}
	rebuilding := 0
	d.MaybeScanArgs(t, "rebuilding", &rebuilding)
	lag.Rebuilding = uint32(rebuilding)
	if d.Input != "" {
		lag.Setback, lag.SetbackPartitions = d.Input, 2
		lag.Findings = []*pb.LagFinding{{
			Severity: lag.Severity, Kind: pb.LagFinding_KIND_WATERMARK, What: "the replicas of partition 17 (N=3) " +
				"have not been fully repaired for " + age.String(), Why: d.Input,
		}}
	}
	if rebuilding > 0 {
		lag.Findings = append(lag.Findings, &pb.LagFinding{
			Severity: pb.Severity_SEVERITY_YELLOW, Kind: pb.LagFinding_KIND_REBUILDING, What: "some are rebuilt",
		})
	}
	s.lags[d.CmdArgs[0].Key] = lag
}

func (s *scenario) runCLIDirective(t *testing.T, d *datadriven.TestData) string {
	c := cli{cluster: s.cluster, isTerminal: d.HasArg("terminal"), humanReadable: d.HasArg("shown")}
	d.MaybeScanArgs(t, "stdin", &c.stdin)
	line := strings.TrimPrefix(d.Input, "starling ")
	for i, context := range s.contexts {
		line = strings.ReplaceAll(line, fmt.Sprintf("CONTEXT-%d", i+1), context)
	}
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	r := c.run(t, splitCommandLine(line)...)
	var b strings.Builder
	b.WriteString(r.out)
	for line := range strings.Lines(r.stderr) {
		b.WriteString("stderr: " + line)
	}
	if r.code != cmdenv.ExitOK {
		fmt.Fprintf(&b, "exit %d\n", r.code)
	}
	return s.maskVaryingOutput(b.String())
}

var (
	uuidPattern    = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}`)
	dotPattern     = regexp.MustCompile(`"actor":"[0-9a-f]{16}","hlc":"[0-9a-f]{16}"`)
	contextPattern = regexp.MustCompile(`(--context |"context":")([\w-]{20,})`)
)

// maskVaryingOutput replaces the parts of the output that differ between runs.
func (s *scenario) maskVaryingOutput(text string) string {
	text = regexp.MustCompile(`at n\d:7400`).ReplaceAllString(text, "at NODE")
	text = regexp.MustCompile(`"addr":"n\d:7400"`).ReplaceAllString(text, `"addr":"NODE"`)
	text = regexp.MustCompile(`in \d+\.\d s`).ReplaceAllString(text, "in TIME s")
	text = strings.ReplaceAll(text, s.dir, "DIR")
	text = regexp.MustCompile(`latest restorable time is \S+`).ReplaceAllString(text, "latest restorable time is TIME")
	text = dotPattern.ReplaceAllString(text, `"actor":"ACTOR","hlc":"HLC"`)
	for _, found := range contextPattern.FindAllStringSubmatch(text, -1) {
		i := slices.Index(s.contexts, found[2])
		if i < 0 {
			i, s.contexts = len(s.contexts), append(s.contexts, found[2])
		}
		text = strings.ReplaceAll(text, found[2], fmt.Sprintf("CONTEXT-%d", i+1))
	}
	return uuidPattern.ReplaceAllString(text, "REQUEST-ID")
}

// splitCommandLine splits a command line. Single quotes group words, and \n and \x00 are unescaped
// as in Go.
func splitCommandLine(line string) []string {
	var out []string
	quoted, open := false, false
	var b strings.Builder
	for _, r := range line + " " {
		switch {
		case r == '\'':
			quoted, open = !quoted, true
		case r == ' ' && !quoted:
			if b.Len() > 0 || open {
				out = append(out, strings.NewReplacer(`\n`, "\n", `\x00`, "\x00", `\xff`, "\xff").Replace(b.String()))
			}
			b.Reset()
			open = false
		default:
			b.WriteRune(r)
		}
	}
	return out
}
