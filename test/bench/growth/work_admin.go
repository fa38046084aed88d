package growth

import (
	"context"
	"time"

	"github.com/starling-db/starling/client"
)

// admin returns a step that calls a method of the client that has no arguments.
func admin[T any](method func(*client.Client, context.Context, ...client.CallOption) (T, error)) step {
	return func(ctx context.Context, f *fixture) error { return errorOf(method(f.client, ctx)) }
}

func adminRequests() []work {
	create, drop := createBucket("scratch", client.ConflictLWW), dropBucket("scratch")
	return []work{
		{name: "Cluster.Status", run: admin((*client.Client).Status)},
		{name: "Cluster.Ring", run: admin((*client.Client).Ring)},
		{name: "Cluster.DescribeRing", run: admin((*client.Client).DescribeRing)},
		{name: "Cluster.Hints", run: admin((*client.Client).Hints)},
		{name: "Cluster.ListBuckets", run: admin((*client.Client).ListBuckets)},
		{name: "Cluster.ListTasks", run: admin((*client.Client).Tasks)},
		{name: "Cluster.ListRights", run: admin((*client.Client).ListRights)},
		{name: "Cluster.ListSlowRequests", run: admin((*client.Client).SlowRequests)},
		{name: "Cluster.ListBuckets, with usage", growsWith: listsBuckets, run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.ListBuckets(ctx, client.WithUsage()))
		}},
		{name: "Cluster.ListBuckets, one with usage", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.ListBuckets(ctx, client.OnlyBucket("small"), client.WithUsage()))
		}},
		{name: "Cluster.Locate", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Locate(ctx, "lww", []byte(wide)))
		}},
		{name: "Cluster.GetActivity", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Activity(ctx, client.ActivityScope{Range: time.Second}))
		}},
		{name: "Cluster.Top", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Top(ctx, client.TopScope{}))
		}},
		{name: "Indexes.ListIndexes", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Indexes("lww").List(ctx))
		}},
		{name: "Cluster.AlterBucket", once: true, growsWith: sendsMetadata, run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.AlterBucket(ctx, "lww", client.BucketChange{R: client.Two}))
		}},
		{name: "Cluster.SetBucketLimit", once: true, growsWith: sendsMetadata, run: func(ctx context.Context, f *fixture) error {
			_, err := f.client.SetBucketLimit(ctx, "unused-*", client.BucketLimitChange{NoMaxBytes: true})
			return err
		}},
		{name: "Cluster.SetBucketDefaults", once: true, growsWith: sendsMetadata, run: func(ctx context.Context, f *fixture) error {
			return f.client.SetBucketDefaults(ctx, client.BucketDefaults{})
		}},
		{name: "Cluster.CreateBucket", run: create, after: drop, growsWith: sendsMetadata},
		{name: "Cluster.DropBucket", before: create, run: sequence(drop, wait(2*time.Second)), growsWith: sendsMetadata},
		{name: "Indexes.CreateIndex", run: createIndex("small"), after: dropIndex("small"), growsWith: sendsMetadata},
		{name: "Indexes.DropIndex", before: createIndex("small"), run: dropIndex("small"), growsWith: sendsMetadata},
		{name: "metrics scrape", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.metrics(ctx))
		}},
	}
}
