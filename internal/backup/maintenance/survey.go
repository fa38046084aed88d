package maintenance

import "context"

// QuickVerify reports the restorable times and the missing parts of a cluster's archive. Unlike Verify,
// it reads only the listing, the cluster metadata, the headers of full backups and a few log
// headers, so it does not find damage in other objects.
func (a *Archive) QuickVerify(ctx context.Context, cluster string) (*Report, error) {
	return a.buildReport(ctx, cluster, nil)
}
