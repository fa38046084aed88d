package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/storage"
)

// cloneCluster is a scripted cluster with a copy of its first node.
type cloneCluster struct {
	*scriptedCluster
	clone *member
}

func runWithClone(t *testing.T, nodes int, script func(cloneCluster)) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedClusterOfSize(t, nodes, 0, nil, func(*cluster) {})
		if nodes >= 3 {
			r.put("before")
		}
		time.Sleep(5 * time.Second)
		clone, err := r.c.newClone(0, r.plan.rng("clone"))
		r.must(err)
		defer func() { _ = clone.conn.Close() }()
		script(cloneCluster{r, clone})
	})
}

func (r cloneCluster) startClone() *node.Node {
	r.Helper()
	n, err := r.c.startNode(r.clone)
	r.must(err)
	r.Cleanup(func() { _ = n.Close(context.Background()) })
	return n
}

// awaitCloneReady returns how long the clone took to become ready.
func (r cloneCluster) awaitCloneReady(n *node.Node) time.Duration {
	r.Helper()
	start := time.Now()
	select {
	case <-n.Ready():
	case <-n.Done():
		r.Fatalf("the node has stopped: %v", n.Err())
	case <-time.After(healTimeout):
		r.Fatalf("the node is not ready: %s", n.NotReady())
	}
	return time.Since(start)
}

// wantRefused checks that the clone stops, that the original continues, and that doctor names both.
func (r cloneCluster) wantRefused(n *node.Node) {
	r.Helper()
	select {
	case <-n.Done():
	case <-time.After(healTimeout):
		r.Fatalf("the clone is still running; its readiness problem is %q", n.NotReady())
	}
	original := r.c.members[0].cfg.PeerAddr
	if err := n.Err(); !errors.Is(err, node.ErrDuplicate) || !strings.Contains(err.Error(), original) {
		r.Errorf("the clone stopped with %q, want ErrDuplicate and the address %s", err, original)
	}
	r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
	for _, i := range r.activeNodes() {
		r.await("doctor names both addresses through "+nodeName(i), healTimeout, func() error {
			report := r.diagnose(i)
			if !strings.Contains(report, "a copy of n1 at "+cloneHost.ip()) || !strings.Contains(report, original) {
				return errors.New(report)
			}
			return nil
		})
	}
}

func (r cloneCluster) diagnose(through int) string {
	r.Helper()
	findings, err := doctor.RunChecks(r.Context(), client.Through(r.c.members[through].conn))
	r.must(err)
	return fmt.Sprint(findings)
}

func (r cloneCluster) isolateOriginal(cut bool) {
	for _, i := range r.activeNodes()[1:] {
		r.setPartitioned(0, hostID(i), cut)
	}
	r.setPartitioned(0, cloneHost, cut)
}

func TestCloneNeverServes(t *testing.T) {
	for _, test := range []struct {
		name    string
		prepare func(cloneCluster)
	}{
		{"all links work", func(cloneCluster) {}},
		{"no link to the original", func(r cloneCluster) { r.setPartitioned(0, cloneHost, true) }},
		{"the original's addresses", func(r cloneCluster) {
			original := r.c.members[0].cfg
			r.clone.cfg.PeerAdvertise, r.clone.cfg.ClientAdvertise = original.PeerAddr, original.ClientAddr
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			runWithClone(t, 3, func(r cloneCluster) {
				test.prepare(r)
				n := r.startClone()
				r.wantRefused(n)
				select {
				case <-n.Ready():
					r.Error("the clone became ready")
				default:
				}
				if r.c.runningNode(0).NotReady() != "" || strings.Contains(r.c.trace.String(), "n1       log: level=ERROR") {
					r.Error("the clone disturbed the original")
				}
			})
		})
	}
}

// The only member of a cluster waits for no peer, so its copy runs until gossip finds the original.
func TestCloneOfTheOnlyMemberStops(t *testing.T) {
	runWithClone(t, 1, func(r cloneCluster) { r.wantRefused(r.startClone()) })
}

func TestCloneNeedsAnOperatorToReplaceTheOriginal(t *testing.T) {
	runWithClone(t, 3, func(r cloneCluster) {
		r.wantRefused(r.startClone())
		r.c.stop(0)
		if _, err := r.c.startNode(r.clone); !errors.Is(err, node.ErrDuplicate) {
			r.Fatalf("restart of the clone: %v, want ErrDuplicate", err)
		}
		fs := r.clone.disk.rawFS()
		r.must(fs.Remove(fs.PathJoin(r.clone.cfg.Dir, string(storage.DuplicateMarker))))
		r.awaitCloneReady(r.startClone())
	})
}

// A clone cannot be told from a restart while the original is unreachable. When the original returns,
// it lacks what the clone has acknowledged, and must not be trusted until it has caught up. That holds
// every time, although the original never restarts.
func TestCloneStopsWhenTheOriginalReturns(t *testing.T) {
	runWithClone(t, 3, func(r cloneCluster) {
		rebuilds := 0
		for _, name := range []string{"first", "second"} {
			r.clone.disk.replace(r.c.members[0].disk.snapshot(100))
			r.isolateOriginal(true)
			n := r.startClone()
			r.awaitCloneReady(n)
			key := client.NewKey(name, "")
			r.await("a write to the clone and both peers", healTimeout, func() error {
				_, err := client.Through(r.clone.conn).Put(r.Context(), "default", key, []byte("v"), client.W(client.All), client.Strict())
				return err
			})
			r.isolateOriginal(false)
			r.wantRefused(n)
			r.await("a read from the original", twoRoundsTimeout, func() error {
				item, err := client.Through(r.c.members[0].conn).Get(r.Context(), "default", key, client.R(client.One), client.Strict())
				if errors.Is(err, client.ErrNotFound) {
					r.Fatalf("a read at R=1 missed the %s write at W=all: %v, %v", name, item, err)
				}
				return err
			})
			// Anti-entropy soon repairs the item, but only a rebuild excludes the replicas from quorums until then.
			before := rebuilds
			rebuilds = strings.Count(r.c.trace.String(), `n1       log: level=ERROR msg="disk rollback detected`)
			if rebuilds == before {
				r.Errorf("the original did not rebuild its replicas after the %s clone", name)
			}
		}
	})
}

func TestRestartAtNewAddressDoesNotWait(t *testing.T) {
	for name, stop := range map[string]func(cloneCluster){
		"stop":  func(r cloneCluster) { r.c.stop(0) },
		"crash": func(r cloneCluster) { r.c.crash(0, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			runWithClone(t, 3, func(r cloneCluster) {
				stop(r)
				r.isolateOriginal(true) // the old address no longer answers at all
				r.clone.disk.replace(r.c.members[0].disk.snapshot(100))
				if took := r.awaitCloneReady(r.startClone()); took > 200*time.Millisecond {
					r.Errorf("the node was ready after %v of simulated time", took)
				}
				time.Sleep(30 * time.Second)
				if report := r.diagnose(1); strings.Contains(report, "a copy of") || !strings.Contains(report, "all nodes are alive") {
					r.Errorf("doctor reports %s", report)
				}
			})
		})
	}
}
