package console_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func (c secureCluster) bucketEvents() (lines []string) {
	for _, e := range slices.Backward(must(c.admin.Activity(c.t.Context(), client.ActivityScope{BucketEvents: true})).BucketEvents.Events) {
		lines = append(lines, fmt.Sprint(e.User, ": ", e.Change, " ", e.Bucket, " ", e.Uncertain))
	}
	return lines
}

func TestEventsListOnlyRealChangesOfBuckets(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, 3)
		ctx, manager := t.Context(), c.ClientAt(1, client.WithTLS(c.tlsConfig("manager")))
		const name = "<mark>b"
		viaHTTP := func(user, method, path, body string, want int) {
			t.Helper()
			time.Sleep(time.Second) // orders the events of different nodes
			if code, text := c.request(user, method, c.Node(2).Addrs().API+"/v1/buckets/"+path, body); code != want {
				t.Fatalf("%s %s: status %d, want %d: %s", method, path, code, want, text)
			}
		}
		for range 2 { // the second round changes nothing
			_, _, err := manager.CreateBucket(ctx, client.Bucket{Name: name})
			must(0, err)
			time.Sleep(time.Second)
			must(manager.Indexes(name).Create(ctx, "ix", []client.IndexField{{Pointer: "/a"}}))
			time.Sleep(time.Second)
		}
		must(0, manager.Indexes(name).Drop(ctx, "ix"))
		viaHTTP("admin", "PUT", "web", "{}", 201)
		viaHTTP("admin", "PATCH", "web", `{"ttl":"1h","w":"all"}`, 200)
		viaHTTP("viewer", "DELETE", "web?confirm=web", "", 403)
		viaHTTP("manager", "DELETE", "web?confirm=web", "", 204)
		viaHTTP("manager", "DELETE", "web?confirm=web", "", 404)
		viaHTTP("manager", "DELETE", "default?confirm=default", "", 400)
		want := []string{
			"manager: create bucket <mark>b false", "manager: create index ix <mark>b false",
			"manager: drop index ix <mark>b false", "admin: create bucket web false",
			"admin: alter w=all, ttl=1h0m0s web false", "manager: drop bucket web false",
		}
		if got := c.bucketEvents(); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		c.wantPage("viewer", "/events", 200, "&lt;mark&gt;b", "!<mark", "drop bucket", ">manager<", "started, version",
			"The audit log is the lasting record", `!class="problem"`, "!outcome unknown")
		c.wantPage("manager", "/events", 403, "lacks the view permission", "!drop bucket")
		c.Stop(2)
		c.wantPage("viewer", "/events", 200, "no data from n3", "!drop bucket")
	})
}

// A drop whose caller gives up can still take effect. Nothing else would then name its user.
func TestInterruptedDropIsListed(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, 3)
		numInterrupted := 0
		for timeout := 50 * time.Millisecond; timeout < time.Second; timeout += 100 * time.Millisecond {
			name := timeout.String()
			_, _, err := c.admin.CreateBucket(t.Context(), client.Bucket{Name: name})
			must(0, err)
			for _, pair := range [][2]int{{0, 1}, {1, 0}, {0, 2}, {2, 0}, {1, 2}, {2, 1}} {
				c.SetLinkDelay(pair[0], pair[1], 100*time.Millisecond)
			}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			err = c.admin.DropBucket(ctx, name)
			cancel()
			c.Heal()
			time.Sleep(3 * time.Second)
			events := c.bucketEvents()
			isUncertain := slices.Contains(events, "admin: drop bucket "+name+" true")
			isCertain := slices.Contains(events, "admin: drop bucket "+name+" false")
			isGone := !slices.ContainsFunc(must(c.admin.ListBuckets(t.Context())), func(b client.Bucket) bool { return b.Name == name })
			if isGone != isCertain && !isUncertain {
				t.Errorf("bucket %s: dropped = %v after the error %v, but the events are %q", name, isGone, err, events)
			}
			if isUncertain {
				numInterrupted++
			}
		}
		if numInterrupted == 0 {
			t.Fatal("no drop was interrupted")
		}
		c.wantPage("viewer", "/events", 200, "interrupted; outcome unknown")
	})
}
