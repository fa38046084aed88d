package kube

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// PrepareUpgrade runs before Helm applies a new revision of a release. names lists the StatefulSets
// of the new revision, and replicas is the number of pods in each. If the revision removes any
// pods, PrepareUpgrade returns the future size of every StatefulSet by name. The nodes in the
// removed pods must leave the cluster before the revision is applied. If no pod is removed,
// PrepareUpgrade returns nil.
//
// PrepareUpgrade needs no running node, so that it does not block a revision that repairs a
// release.
func PrepareUpgrade(
	ctx context.Context, api *Client, release string, names []string, replicas int,
) (map[string]int, error) {
	if err := stopJoinJobs(ctx, api, release); err != nil {
		return nil, err
	}
	sets, err := listStatefulSets(ctx, api, release)
	if err != nil {
		return nil, err
	}
	return sizesAfterScaleDown(sets, names, replicas), nil
}

// sizesAfterScaleDown returns the future number of pods in each StatefulSet, or nil if no
// StatefulSet shrinks. Those listed in names will have replicas pods. The others will be deleted,
// so their size is 0.
func sizesAfterScaleDown(sets []statefulSet, names []string, replicas int) map[string]int {
	target, shrinks := map[string]int{}, false
	for _, name := range names {
		target[name] = replicas
	}
	for _, s := range sets {
		future := target[s.Metadata.Name]
		target[s.Metadata.Name], shrinks = future, shrinks || future < s.Spec.Replicas
	}
	if !shrinks {
		return nil
	}
	return target
}

// stopJoinJobs deletes the join Jobs of earlier revisions, and waits until their pods are gone. A
// join Job adds nodes to the cluster, so a leftover Job could add a node whose pod is about to be
// deleted. Helm's own cleanup comes too late to prevent that, and skips the Jobs of failed
// revisions.
func stopJoinJobs(ctx context.Context, api *Client, release string) error {
	for {
		jobs, err := list[job](ctx, api, batchAPI, "jobs", release+"-scale")
		if err != nil {
			return err
		}
		remaining := 0
		for _, j := range jobs {
			if !strings.HasPrefix(j.Metadata.Name, release+"-join-") {
				continue
			}
			remaining++
			err := api.call(ctx, http.MethodDelete, batchAPI, "jobs/"+j.Metadata.Name,
				map[string]string{"propagationPolicy": "Foreground"}, nil)
			if err != nil && !hasStatus(err, http.StatusNotFound) {
				return err
			}
		}
		if remaining == 0 {
			return nil
		}
		if !workers.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}
