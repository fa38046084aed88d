package admission

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// newExplain returns the trace of a coordinator operation that ends when its only replica replies.
func newExplain(node string, took time.Duration) *pb.Explain {
	us := uint64(took.Microseconds())
	return &pb.Explain{DurationUs: us, Token: 7, Replicas: []*pb.ReplicaTrace{{Node: node, AnsweredUs: us}}}
}

// TestSlowRequestReports runs 1 s requests with varying steps and checks the reports that the slow
// log and the tracer receive.
func TestSlowRequestReports(t *testing.T) {
	const ms = time.Millisecond
	step := func(node string, took time.Duration) func(context.Context) {
		return func(ctx context.Context) { time.Sleep(took); RecordExplain(ctx, newExplain(node, took)) }
	}
	for name, c := range map[string]struct {
		slow     time.Duration
		traced   bool
		steps    []func(context.Context)
		sinks    string // "s": reported to the slow log; "t": to the tracer
		replicas []uint64
	}{
		"quick": {slow: 2 * time.Second, steps: []func(context.Context){step("a", 10*ms)}},
		"slow": {
			slow: 500 * ms, steps: []func(context.Context){step("a", 600*ms)}, sinks: "s", replicas: []uint64{600000},
		},
		"traced": {
			slow: 2 * time.Second, traced: true, steps: []func(context.Context){step("a", 10*ms)},
			sinks: "t", replicas: []uint64{10000},
		},
		"both":                  {slow: 500 * ms, traced: true, sinks: "st"},
		"slow requests are off": {traced: true, sinks: "t"},
		"one after the other": {
			slow: 500 * ms, steps: []func(context.Context){step("a", 300*ms), step("b", 400*ms)},
			sinks: "s", replicas: []uint64{300000, 700000},
		},
		"side by side, the later": {
			slow: 500 * ms,
			steps: []func(context.Context){
				step("a", 300*ms), func(ctx context.Context) { RecordExplain(ctx, newExplain("b", 200*ms)) },
			},
			sinks: "s", replicas: []uint64{300000},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sinks, report := "", (*pb.SlowRequest)(nil)
				g := &Gate{opts: Options{Cluster: &fakeNode{}, NodeName: "n1", Now: time.Now,
					ReportOptions: ReportOptions{
						SlowThreshold: c.slow,
						SlowLog:       slowLogFunc(func(r *pb.SlowRequest) { sinks, report = sinks+"s", r }),
						Tracer:        tracerFunc(func(r *pb.SlowRequest) { sinks, report = sinks+"t", r }),
					}}}
				call, began := &Call{Context: t.Context(), traced: c.traced}, time.Now()
				for _, do := range c.steps {
					do(call)
				}
				time.Sleep(time.Second - time.Since(began))
				g.ReportIfSlowOrTraced(call, "put", &pb.PutRequest{Key: &pb.ItemKey{PartitionKey: []byte("k")}},
					began, errors.New("the key is planted"))
				if sinks != c.sinks {
					t.Fatalf("reported to %q, want %q", sinks, c.sinks)
				}
				if sinks == "" {
					return
				}
				var replicas []uint64
				for _, m := range report.GetExplain().GetReplicas() {
					replicas = append(replicas, m.GetAnsweredUs())
				}
				if !slices.Equal(replicas, c.replicas) || report.GetDurationUs() != 1e6 ||
					report.GetOutcome() != "INTERNAL" || report.GetBucket() != "default" || report.GetToken() != 7 {
					t.Errorf("%v", report)
				}
				RecordExplain(call, newExplain("late", ms)) // must not modify the delivered report
				if len(report.GetExplain().GetReplicas()) != len(c.replicas) {
					t.Error("the delivered report was modified")
				}
			})
		})
	}
}

type slowLogFunc func(*pb.SlowRequest)

func (f slowLogFunc) Add(r *pb.SlowRequest) { f(r) }

type tracerFunc func(*pb.SlowRequest)

func (f tracerFunc) ShouldSample(string) bool                     { return false }
func (f tracerFunc) Add(r *pb.SlowRequest, _ string, _ time.Time) { f(r) }
