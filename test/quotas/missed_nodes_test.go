package quotas

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestRevocationsNameMissedNodes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureClusterWith(t, testcluster.Options{Nodes: 3}, func(*config.Config) {}), t.Context()
		admin := c.ClientAt(0, client.WithTLS(c.tlsFor("admin")))
		revokeAll := func() (missed []string) {
			report := client.OnMissedNodes(func(names []string) { missed = append(missed, names...) })
			grants := []client.Grant{{To: "app", Right: client.PermissionView}}
			must(0, admin.GrantRights(ctx, grants))
			must(0, admin.RevokeRights(ctx, grants, report))
			must(admin.RevokeToken(ctx, must(admin.CreateToken(ctx, "app", time.Hour)).ID, report))
			must(0, admin.SetPassword(ctx, "app", "", report))
			return missed
		}
		if missed := revokeAll(); missed != nil {
			t.Errorf("a healthy cluster missed %v", missed)
		}
		c.Isolate(2)
		if missed := revokeAll(); !slices.Equal(missed, []string{"n3", "n3", "n3"}) {
			t.Errorf("three revocations missed %v, want n3 each", missed)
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
