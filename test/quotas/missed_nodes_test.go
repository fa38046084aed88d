package quotas

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestRevocationThatMissedNodeHasUnknownOutcome(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureClusterWith(t, testcluster.Options{Nodes: 3}, func(*config.Config) {}), t.Context()
		admin := c.ClientAt(0, client.WithTLS(c.tlsFor("admin")))
		var missed []string
		report := client.OnMissedNodes(func(names []string) { missed = append(missed, names...) })
		revokeAll := func() map[string]error {
			time.Sleep(2 * time.Minute) // the keys cannot be rotated more often
			grants := []client.Grant{{To: "app", Right: client.PermissionView}}
			must(0, admin.GrantRights(ctx, grants))
			errs := map[string]error{"a grant": admin.RevokeRights(ctx, grants, report)}
			_, errs["a token"] = admin.RevokeToken(ctx, must(admin.CreateToken(ctx, "app", time.Hour)).ID, report)
			errs["a password"] = admin.SetPassword(ctx, "app", "", report)
			errs["a user"] = admin.RevokeRights(ctx, []client.Grant{{To: "app"}}, report)
			_, errs["the keys"] = admin.ChangeKeys(ctx)
			return errs
		}
		for what, err := range revokeAll() {
			if err != nil || missed != nil {
				t.Errorf("revoking %s in a healthy cluster missed %v, and returned %v", what, missed, err)
			}
		}
		c.Isolate(2)
		for what, err := range revokeAll() {
			e, _ := errors.AsType[*client.Error](err)
			if !errors.Is(err, client.ErrOutcomeUnknown) || e.Metadata["missed-nodes"] != "n3" || e.Tries != 1 {
				t.Errorf("revoking %s without n3 returned %#v", what, err)
			}
		}
		if !slices.Equal(missed, []string{"n3", "n3", "n3", "n3"}) {
			t.Errorf("four revocations missed %v, want n3 each", missed)
		}
		err := admin.RevokeRights(ctx, []client.Grant{{To: "apq"}})
		if !errors.Is(err, client.ErrOutcomeUnknown) || !strings.Contains(err.Error(), `does not know the user or role "apq"`) {
			t.Errorf("revoking a misspelled user without n3 returned %v", err)
		}
	})
}

func TestRevokingEverythingCoversGrantsOfOtherNodes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureClusterWith(t, testcluster.Options{Nodes: 2}, func(*config.Config) {}), t.Context()
		time.Sleep(10 * time.Second)
		c.SetDistance([]int{0}, []int{1}, 50*time.Millisecond)
		// Each client reaches its own node at once, and the grant is still on its way when the other one revokes.
		first := c.ClientAt(0, client.WithTLS(c.tlsFor("admin")))
		second := c.ClientAt(1, client.WithTLS(c.tlsFor("admin")))
		for range 5 {
			var grant sync.WaitGroup
			grant.Go(func() { must(0, second.GrantRights(ctx, []client.Grant{{To: "app", Right: client.PermissionView}})) })
			must(0, first.RevokeRights(ctx, []client.Grant{{To: "app"}}))
			grant.Wait()
			time.Sleep(5 * time.Second)
			if i := slices.IndexFunc(must(first.ListRights(ctx)), func(g client.Grant) bool { return g.To == "app" }); i >= 0 {
				t.Fatal("the user still has a grant")
			}
		}
	})
}

func TestOnlyAdministratorsDeclareNodesStopped(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureClusterWith(t, testcluster.Options{Nodes: 1}, func(*config.Config) {}), t.Context()
		must(0, c.admin.GrantRights(ctx, []client.Grant{{To: "app", Right: client.PermissionManage, Bucket: "*"}}))
		app := c.ClientAt(0, client.WithTLS(c.tlsFor("app")))
		if _, _, err := app.CreateBucket(ctx, client.Bucket{Name: "b"}, client.StoppedNodes("n1")); !errors.Is(err, client.ErrPermission) {
			t.Errorf("with stopped nodes: %v", err)
		}
		if _, _, err := app.CreateBucket(ctx, client.Bucket{Name: "b"}); err != nil {
			t.Errorf("without them: %v", err)
		}
	})
}
