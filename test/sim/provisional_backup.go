package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/transactions"
)

const pathProvisionalRestore = "restore from a provisional full backup"

// restoreBesideDeadNode runs a plan that has BackupsAfterDeath. The dead node's disk does not count as lost, so
// the checkers excuse no acknowledged write.
func (r *run) restoreBesideDeadNode() error {
	if err := r.startWithoutBackups(); err != nil {
		return err
	}
	if r.plan.Transactions {
		if err := r.openTransactions(); err != nil {
			return err
		}
		defer r.transactions.Close()
	}
	var operator sync.WaitGroup
	var enableErr error
	operator.Go(func() { enableErr = r.enableBackupsAfterDeath() })
	err := r.runWorkload()
	r.workloadEnd = time.Now()
	operator.Wait()
	if err := errors.Join(err, enableErr); err != nil {
		return err
	}
	at, err := r.awaitProvisionalBackup()
	if err != nil {
		return err
	}
	r.initHistory()
	defer func() { r.result.History = nil }() // the live buckets have no final states to check
	for _, b := range r.plan.Buckets {
		restored, err := r.restoreProvisionally(b.Name, at)
		if err != nil {
			return err
		}
		r.restored = append(r.restored, restored)
	}
	r.checkRestored()
	if r.plan.Transactions {
		return r.checkProvisionalBalances(at)
	}
	return nil
}

func (r *run) startWithoutBackups() error {
	if err := r.initArchive(); err != nil {
		return err
	}
	for i := range r.plan.Nodes {
		if err := r.c.start(i); err != nil {
			return err
		}
	}
	if err := r.c.awaitReady(startTimeout, nodesExcept(r.plan.Nodes, nil)); err != nil {
		return err
	}
	time.Sleep(30 * time.Second) // for the first anti-entropy sessions
	return r.makeBuckets()
}

// victimFirst returns all nodes, beginning with the one that BackupsAfterDeath kills.
func (p *Plan) victimFirst() []int { return p.rng("victim").Perm(p.Nodes) }

// enableBackupsAfterDeath kills a node after a period in which it could not reach one of its peers.
func (r *run) enableBackupsAfterDeath() error {
	rng := r.plan.rng("death")
	nodes := r.plan.victimFirst()
	time.Sleep(2 * time.Second)
	dead, peer := hostID(nodes[0]), hostID(nodes[1])
	r.in.cutLinks([]link{{dead, peer}, {peer, dead}})
	time.Sleep(time.Duration(4000+rng.IntN(8000)) * time.Millisecond)
	for r.in.holdDown(nodes[:1], func(i int) bool { r.in.crash(i, 0); return true }) == nil {
		time.Sleep(time.Second) // another fault would restart the node
	}
	r.in.mu.Lock()
	r.in.members = nodes[1:]
	r.in.mu.Unlock()
	time.Sleep(time.Duration(rng.IntN(5000)) * time.Millisecond)
	_, err := retryAdminCall(r, archiveTimeout, func(ctx context.Context, admin pb.ClusterClient) (any, error) {
		return admin.SetArchiving(ctx, &pb.SetArchivingRequest{On: true})
	})
	return err
}

// awaitProvisionalBackup returns an exact time after the workload and the full backup.
func (r *run) awaitProvisionalBackup() (time.Time, error) {
	_, err := retryAdminCall(r, 2*archiveTimeout, func(ctx context.Context, admin pb.ClusterClient) (any, error) {
		r.in.restartStoppedNodes()
		a, err := admin.DescribeArchive(ctx, &pb.DescribeArchiveRequest{})
		if err == nil && !a.GetFullBackup().GetDone() {
			err = fmt.Errorf("the full backup has not finished: %v", a)
		}
		return nil, err
	})
	if err != nil {
		return time.Time{}, err
	}
	at, ok := r.nextExactSecond([]string{"default", "last"}, time.Now().Truncate(time.Second))
	if !ok {
		return at, fmt.Errorf("no time up to %v is exact", at)
	}
	return at, nil
}

func isProvisional(plan *pb.RestoreBucketResponse) bool {
	return strings.Contains(strings.Join(plan.GetWarnings(), " "), "provisional")
}

func (r *run) restoreProvisionally(bucket string, at time.Time) (restoredBucket, error) {
	plan, err := retryAdminCall(r, restoreTimeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.RestoreBucketResponse, error) {
			return admin.RestoreBucket(ctx, &pb.RestoreBucketRequest{Bucket: bucket, AtMs: at.UnixMilli(), To: "planned"})
		})
	if err != nil {
		return restoredBucket{}, err
	}
	if isProvisional(plan) {
		r.coverage.Reach(pathProvisionalRestore, 1)
	}
	return r.restoreBucket(bucket, at)
}

func (r *run) checkProvisionalBalances(at time.Time) error {
	var all []restoredBucket
	for _, name := range transactions.Buckets {
		restored, err := r.restoreProvisionally(name, at)
		if err != nil {
			return err
		}
		all = append(all, restored)
	}
	accounts, total, err := r.transactions.RestoredBalances(context.Background(), "restored-")
	if err == nil {
		r.judgeRestoredTotal(all, accounts, total)
	}
	return err
}
