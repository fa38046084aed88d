package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// The Controllers of different regions share no Kubernetes API, so they serialize their steps with a
// lock: one item in a linearizable bucket of the cluster itself. The lock permits the deletion of one
// version of one pod. It is not a lease, because expiry would not stop a stalled Controller's request.
const (
	lockBucket  = "kubernetes-rollouts"
	lockKey     = "lock"
	lockVersion = 1
	// fenceAnnotation is written only to change a pod's resource version.
	fenceAnnotation = "starling-db.github.io/rollout-fence"
	// lockTimeout limits one attempt to take or release the lock.
	lockTimeout = 20 * time.Second
	// lockCheckInterval is how often an idle Controller looks for a lock that a delayed write has left.
	lockCheckInterval = time.Minute
)

// RegionOptions describe a Helm release that shares its cluster with releases in other regions.
type RegionOptions struct {
	// Datacenter is the datacenter of the release's nodes.
	Datacenter string
	// Connect opens an administrator's client, which the Controller closes. plaintext is set while
	// some nodes do not accept TLS.
	Connect func(ctx context.Context, plaintext bool) (*client.Client, error)
}

// rolloutLock is the value of the lock's item.
type rolloutLock struct {
	Version     int    `json:"version"`
	Datacenter  string `json:"datacenter"`
	HelmRelease string `json:"release"`
	Pod         string `json:"pod"`

	dot client.Dot // the item's version
}

// readLock returns nil if the lock is free.
func readLock(ctx context.Context, db *client.Client) (*rolloutLock, error) {
	item, err := db.Get(ctx, lockBucket, client.NewKey(lockKey, ""))
	if err != nil || !item.Found() {
		return nil, err
	}
	lock := &rolloutLock{dot: item.Versions[0].Dot}
	if json.Unmarshal(item.Versions[0].Value, lock) != nil || lock.Version != lockVersion {
		return nil, fmt.Errorf("item %s in bucket %s is not a rollout lock of version %d", lockKey, lockBucket, lockVersion)
	}
	return lock, nil
}

// withCluster calls f with a new client, which has the current certificates and addresses.
func (c *Controller) withCluster(ctx context.Context, f func(context.Context, *client.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	db, err := c.opts.Region.Connect(ctx, c.plaintext)
	if err != nil {
		return err
	}
	return errors.Join(f(ctx, db), db.Close())
}

// lockRegions returns nil if the other regions allow p to stop. Even after an error, the Controller may
// hold the lock until unlockRegions releases it.
func (c *Controller) lockRegions(ctx context.Context, p rolloutPod) error {
	// A pod that is down needs no lock, so that an upgrade can repair a cluster without a quorum.
	if c.opts.Region == nil || p.health == podDown {
		return nil
	}
	c.lockCheckDue = time.Time{}
	return c.withCluster(ctx, func(ctx context.Context, db *client.Client) error {
		// The first check leaves the lock to the region that has a pod to repair.
		members, err := c.checkOtherMembers(ctx, db, p.name)
		if err != nil {
			return err
		}
		if err := c.takeLock(ctx, db, p, members); err != nil {
			return err
		}
		// Safety depends on the second check: another region may have stopped a node since the first.
		_, err = c.checkOtherMembers(ctx, db, p.name)
		return err
	})
}

// takeLock stores a lock for p. members lists the names of the cluster's members.
func (c *Controller) takeLock(ctx context.Context, db *client.Client, p rolloutPod, members []string) error {
	held, err := readLock(ctx, db)
	if errors.Is(err, client.ErrUnknownBucket) {
		_, _, err = db.CreateBucket(ctx,
			client.Bucket{Name: lockBucket, N: min(3, len(members)), Conflict: client.ConflictLinearizable})
	}
	if err != nil {
		return err
	}
	condition := client.IfAbsent()
	if held != nil {
		if slices.Contains(members, held.Pod) {
			return fmt.Errorf("the controller in %s holds the rollout lock for pod %s", held.Datacenter, held.Pod)
		}
		condition = client.IfVersion(held.dot) // that pod has no replicas, and its region may be gone
	}
	value, err := json.Marshal(rolloutLock{
		Version: lockVersion, Datacenter: c.opts.Region.Datacenter, HelmRelease: c.opts.HelmRelease,
		Pod: p.name,
	})
	if err == nil {
		_, err = db.Put(ctx, lockBucket, client.NewKey(lockKey, ""), value, condition)
	}
	return err
}

// checkOtherMembers fails unless all members, except the named one, have their data and reach the
// cluster. It returns the names of all members.
func (c *Controller) checkOtherMembers(ctx context.Context, db *client.Client, except string) ([]string, error) {
	status, err := db.Status(ctx, client.LocalOnly())
	if err != nil {
		return nil, err
	}
	members := slices.DeleteFunc(status.Nodes, func(n client.NodeStatus) bool { return !n.Member })
	if len(members) == 0 {
		return nil, errors.New("the node that answered has not joined the cluster")
	}
	names, errs := make([]string, len(members)), make([]error, len(members))
	workers.ParallelFor(len(members), func(i int) {
		if names[i] = members[i].Name; names[i] == except {
			return
		}
		if err := c.probeMember(ctx, members[i]); err != nil {
			errs[i] = fmt.Errorf("member %s is not ready: %w", names[i], err)
		}
	})
	return names, errors.Join(errs...)
}

// probeMember asks the member itself, because gossip takes seconds to report that a node has stopped.
func (c *Controller) probeMember(ctx context.Context, n client.NodeStatus) error {
	if n.Liveness != client.Alive {
		return errors.New("it is down or cut off")
	}
	const path = "/readyz?settled&complete&connected"
	err := c.probe(ctx, "https://"+n.HTTPAddr, path)
	if errors.Is(err, http.ErrSchemeMismatch) {
		err = c.probe(ctx, "http://"+n.HTTPAddr, path)
	}
	return err
}

// unlockRegions releases this Helm release's lock once the deletion that it permits has either finished
// or become impossible. The lock may be that of an earlier Controller.
func (c *Controller) unlockRegions(ctx context.Context) error {
	if c.opts.Region == nil || time.Now().Before(c.lockCheckDue) {
		return nil
	}
	return c.withCluster(ctx, func(ctx context.Context, db *client.Client) error {
		held, err := readLock(ctx, db)
		if err != nil && !errors.Is(err, client.ErrUnknownBucket) {
			return err
		}
		if held == nil || held.Datacenter != c.opts.Region.Datacenter || held.HelmRelease != c.opts.HelmRelease {
			c.lockCheckDue = time.Now().Add(lockCheckInterval)
			return nil
		}
		// A terminating node may still pass the probes of the lock's next holder.
		if terminating, err := c.fenceDeletion(ctx, held); err != nil || terminating {
			return err
		}
		_, err = db.Delete(ctx, lockBucket, client.NewKey(lockKey, ""), client.IfVersion(held.dot))
		return err
	})
}

// fenceDeletion changes the resource version of the lock's pod. A version from before the lock is a
// precondition of the deletion, so Kubernetes rejects a request that is still in flight.
func (c *Controller) fenceDeletion(ctx context.Context, lock *rolloutLock) (terminating bool, err error) {
	var p pod
	err = c.api.call(ctx, http.MethodGet, coreAPI, "pods/"+lock.Pod, nil, &p)
	if err == nil && p.Metadata.DeletionTimestamp == "" {
		err = c.api.call(ctx, http.MethodPatch, coreAPI, "pods/"+lock.Pod, map[string]any{
			"metadata": map[string]any{"annotations": map[string]string{fenceAnnotation: p.Metadata.ResourceVersion}},
		}, &p)
	}
	if hasStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return p.Metadata.DeletionTimestamp != "", err
}
