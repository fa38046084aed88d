package kube

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/workers"
)

// Prepare runs before Helm applies a revision of a release. The revision has the given
// StatefulSets, each with the given number of replicas. Prepare returns the future size of each
// existing StatefulSet if any of them will lose pods, and nil otherwise. The nodes in those pods
// must leave the cluster before the revision is applied.
//
// Prepare needs no running node, so that it does not block a revision that repairs a release.
func Prepare(ctx context.Context, api *Client, release string, names []string, replicas int) (map[string]int, error) {
	if err := stopJoinJobs(ctx, api, release); err != nil {
		return nil, err
	}
	sets, err := list[statefulSet](ctx, api, appsAPI, "statefulsets", release)
	if err != nil {
		return nil, err
	}
	return shrinkTarget(sets, names, replicas), nil
}

// shrinkTarget computes the result of Prepare. A StatefulSet that is not in names will be deleted.
func shrinkTarget(sets []statefulSet, names []string, replicas int) map[string]int {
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

// stopJoinJobs deletes the Jobs that add the nodes of earlier revisions, and waits until their pods
// are gone. Such a Job could otherwise add a node whose pod is about to be deleted. Helm deletes
// the Job only afterward, and never if its revision failed.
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
