package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// nearQuota is the fraction of a size quota at which a bucket gets a warning.
const nearQuota = 0.9

// fetchSizesForQuotas lists the buckets with their sizes, but only if one has a quota and the user may.
func fetchSizesForQuotas(ctx context.Context, c Cluster, r *client.Ring) ([]client.Bucket, error) {
	if len(r.BucketLimits) == 0 && !slices.ContainsFunc(r.Buckets, func(b client.Bucket) bool { return b.MaxBytes != 0 }) {
		return nil, nil
	}
	sized, err := c.ListBuckets(ctx, client.WithUsage())
	if errors.Is(err, client.ErrPermission) {
		return nil, nil
	}
	return sized, err
}

// checkQuotas reports nothing about a cluster that has no size quotas and throttles no user.
func checkQuotas(s *clusterState) []Finding {
	return append(bucketQuotaFindings(s.sized), throttledUserFindings(s.status)...)
}

func bucketQuotaFindings(buckets []client.Bucket) (findings []Finding) {
	measured := false
	for _, b := range buckets {
		if b.Quota.MaxBytes == 0 {
			continue
		}
		measured = true
		if float64(b.Quota.UsedBytes) < nearQuota*float64(b.Quota.MaxBytes) {
			continue
		}
		name, use := humanize.Printable([]byte(b.Name)), humanize.QuotaUse(b.Quota)
		f := Finding{
			State: StateWarn, Message: "bucket " + name + " is near its quota: " + use,
			Help: "delete items, or raise the quota: " + raiseQuotaCommand(b),
		}
		if b.Quota.UsedBytes >= b.Quota.MaxBytes {
			f.State, f.Message = StateFail, "bucket "+name+" has reached its quota and rejects writes that add data: "+use
		}
		findings = append(findings, f)
	}
	if measured && len(findings) == 0 {
		return []Finding{{State: StateOK, Message: "no bucket is near its quota"}}
	}
	return findings
}

func raiseQuotaCommand(b client.Bucket) string {
	switch {
	case b.Quota.Total:
		return "starling bucket limit --total-bytes SIZE " + quoteArgs(b.Quota.Pattern)
	case b.Quota.Pattern != "": // a limit for the name leaves the pattern's other buckets as they are
		return "starling bucket limit --max-bytes SIZE " + quoteArgs(b.Name)
	}
	return "starling bucket alter --max-bytes SIZE " + quoteArgs(b.Name)
}

func throttledUserFindings(s *client.Status) (findings []Finding) {
	nodesByUser := map[string][]string{}
	for _, u := range s.ThrottledUsers {
		nodesByUser[u.User] = append(nodesByUser[u.User], u.Node)
	}
	for _, user := range slices.Sorted(maps.Keys(nodesByUser)) {
		findings = append(findings, Finding{
			State: StateWarn, Nodes: nodesByUser[user],
			Message: fmt.Sprintf("user %s has recently exceeded its rate quota on %s", humanize.Printable([]byte(user)),
				humanize.Plural(len(nodesByUser[user]), "node", "nodes")),
			Help: "reduce the user's load, or raise its quota; to see the quota, run starling user quota " + quoteArgs(user),
		})
	}
	return findings
}
