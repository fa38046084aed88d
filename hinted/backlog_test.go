package hinted

import (
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
)

func (g *replayFixture) setSlow(id ring.NodeID, slow bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.slow = map[ring.NodeID]bool{id: slow}
}

// trickle adds hints one by one while the target is briefly slow.
func (g *replayFixture) trickle(n int) {
	for i := range n {
		g.setSlow(peer, true)
		g.addHint(peer, fmt.Sprint("trickle ", i), 10)
		advanceTime(2 * time.Second)
		g.setSlow(peer, false)
		advanceTime(2 * time.Second)
	}
}

func TestBacklogIsLoggedOnce(t *testing.T) {
	outage := func(g *replayFixture, hints int) {
		g.setDown(peer, true)
		g.addHints(peer, hints, 10)
		advanceTime(2 * time.Second)
		g.setDown(peer, false)
		advanceTime(10 * time.Second)
	}
	for _, c := range []struct {
		name string
		run  func(*replayFixture)
		want []string // the count in each line
	}{
		{"two outages", func(g *replayFixture) { outage(g, 200); g.trickle(3); outage(g, 5) }, []string{"200", "5"}},
		{"failed batches", func(g *replayFixture) {
			var sent int
			g.deliveryErr = func(ring.NodeID, Handoff) error {
				if sent++; sent > maxBatchItems && sent <= 3*maxBatchItems {
					return errors.New("not now")
				}
				return nil
			}
			outage(g, 200)
		}, []string{"200"}},
		{"a trickle", func(g *replayFixture) { g.trickle(40) }, nil},
		{"a long slowness", func(g *replayFixture) {
			g.setSlow(peer, true)
			g.addHints(peer, 7, 10)
			advanceTime(2 * backlogAge)
			g.setSlow(peer, false)
			advanceTime(10 * time.Second)
		}, []string{"7"}},
		{"an item that keeps changing", func(g *replayFixture) {
			end := time.Now().Add(3 * backlogAge)
			g.onSend = func() {
				if time.Sleep(time.Second); time.Now().Before(end) {
					g.addHint(peer, "hot", 10)
				}
			}
			g.addHint(peer, "hot", 10)
			advanceTime(4 * backlogAge)
		}, []string{"1"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				g := newReplayFixture(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
				g.startReplayer()
				synctest.Wait()
				c.run(g)
				g.stop()
				var got []string
				line := regexp.MustCompile(`delivered a backlog of hints" target=` + g.Name(peer) + ` hints=(\d+)`)
				for _, match := range line.FindAllStringSubmatch(log.String(), -1) {
					got = append(got, match[1])
				}
				if left := g.pendingHints(peer); !slices.Equal(got, c.want) || left > 0 {
					t.Errorf("logged backlogs of %v hints, want %v; %d hints are left", got, c.want, left)
				}
			})
		})
	}
}
