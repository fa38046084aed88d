package outages

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
)

func (f *fixture) delayReplies(d time.Duration) {
	for i := range faulty {
		f.SetLinkDelay(faulty, i, d)
	}
}

func TestStreamIsEnabledDespiteLateReplies(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.run(createTable(""))
		f.delayReplies(1300 * time.Millisecond)
		f.run(enableStream, await("DescribeStream", `"StreamArn":"$stream"`, `"ENABLED"`))
	})
}

func TestFinishedIndexStaysReady(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.run(createBucket("b", "lww"), do("PUT /indexes/{index}", `b {"fields":[{"pointer":"/k"}]}`, anything), pause)
		isReady := do("GET /indexes", `b`, `"ready":true`)
		f.delayReplies(1300 * time.Millisecond) // n3 has not confirmed yet
		f.run(isReady)
		f.Heal()
		f.run(pause, pause, isReady)
		f.delayReplies(time.Minute)
		f.run(isReady)
	})
}

// A node that has reported that it holds no hints need not answer again, although another has yet to report.
func TestNodeStaysSettledBesideSlowNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newFixture(t)
		isSettled := step{name: "/readyz?settled", call: func(ctx context.Context, f *fixture) (string, error) {
			r := must(http.NewRequestWithContext(ctx, "GET", "https://"+f.HTTPAddr(0)+"/readyz?settled", nil))
			return roundTrip(f.http, r, regexp.MustCompile(anything))
		}}
		f.Stop(1)
		f.run(pause, isSettled, pause)
		f.delayReplies(1300 * time.Millisecond)
		f.run(isSettled)
	})
}

func TestWatermarkRoundsAskSlowNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.Starve(faulty, 200*time.Millisecond, 1500*time.Millisecond)
		time.Sleep(2 * time.Minute)
		for i := range faulty {
			// Gossip sometimes declares such a node dead. Rounds then skip it until its next reply.
			log, _, _ := strings.Cut(f.Log(i), "to=dead")
			if n := strings.Count(log, "watermark round: the node is down"); n > 0 {
				t.Errorf("%s gave up %d rounds without asking the slow node:\n%s", f.Name(i), n, log)
			}
		}
	})
}
