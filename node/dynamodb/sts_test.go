package dynamodb

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/httpapi"
	"github.com/starling-db/starling/test/issuer"
)

// tokenCluster is a cluster that serves all APIs and trusts an issuer, whose default user may use all buckets.
type tokenCluster struct {
	apiCaller
	*issuer.Issuer
	key      issuer.Key
	keysFile string
	admin    *client.Client
	adminTLS *tls.Config
}

func startTokenCluster(t *testing.T, nodes int) *tokenCluster {
	ca, dir := must(identity.NewAuthority("test", time.Now())), t.TempDir()
	c := &tokenCluster{
		Issuer: &issuer.Issuer{URL: "https://issuer.test", Audience: "starling://test"}, key: issuer.NewKey(),
		keysFile: filepath.Join(dir, "jwks.json"), apiCaller: apiCaller{T: t, sign: func(*http.Request, string) {}},
	}
	c.Publish(c.key)
	for name, content := range map[string][]byte{certs.CACertFile: ca.Cert, certs.CAKeyFile: ca.Key, "jwks.json": c.KeySet()} {
		must(0, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	archive, archiveKey := t.TempDir(), filepath.Join(t.TempDir(), "key") // for the change feed
	key, _, err := keyfile.Archive.ReadOrCreate(archiveKey)
	must(backup.Init(t.Context(), must(store.Open(archive, store.Options{})), must(key, err), rand.Reader))
	c.cluster = testcluster.New(t, testcluster.Options{
		Nodes: nodes, SkipWaitReady: true,
		Configure: func(_ int, cfg *config.Config) {
			cfg.Certs, cfg.Partitions, cfg.OIDCKeys, cfg.Archive, cfg.ArchiveKey = dir, 16, c.keysFile, archive, archiveKey
		},
		API: func(backend *node.APIBackend) http.Handler { return New(backend, httpapi.New(backend)) },
	})
	for i := range nodes {
		c.cluster.Eventually("the node is ready", func() bool { return c.cluster.Node(i).NotReady() == "" })
	}
	c.transport = c.cluster.HTTPTransport()
	t.Cleanup(c.transport.CloseIdleConnections)
	c.transport.TLSClientConfig, c.adminTLS = &tls.Config{InsecureSkipVerify: true}, &tls.Config{InsecureSkipVerify: true}
	admin := must(must(identity.LoadAuthority(ca.Cert, ca.Key)).Issue(
		identity.Name{Cluster: "test", Kind: identity.User, Name: "admin"}, nil, time.Now(), 24*time.Hour))
	c.adminTLS.Certificates = []tls.Certificate{must(tls.X509KeyPair(admin.Cert, admin.Key))}
	c.admin = c.cluster.Client(client.WithTLS(c.adminTLS))
	must(0, c.admin.GrantRights(t.Context(), userGrants()))
	return c
}

func userGrants() (grants []client.Grant) {
	for _, p := range []client.Permission{client.PermissionRead, client.PermissionWrite, client.PermissionDelete, client.PermissionManage} {
		grants = append(grants, client.Grant{To: issuer.User, Right: p, Bucket: "*"})
	}
	return grants
}

func (c *tokenCluster) clientWith(token func() string) *client.Client {
	return c.cluster.Client(client.WithTLS(c.transport.TLSClientConfig),
		client.WithToken(func(context.Context) (string, error) { return token(), nil }))
}

// listBuckets makes a request that needs no permission, with gRPC and with HTTP. It returns each refusal, or "".
func (c *tokenCluster) listBuckets(token string, security *tls.Config) (refusals [2]string) {
	native, err := client.Open(c.Context(), []string{c.cluster.ClientAddr(c.node)}, client.DialWith(c.cluster.Dial),
		client.WithTLS(security), client.WithToken(func(context.Context) (string, error) { return token, nil }))
	if err == nil {
		_, err = native.ListBuckets(c.Context())
		must(0, native.Close())
	}
	if err != nil {
		refusals[0] = err.Error()
	}
	transport := c.cluster.HTTPTransport()
	defer transport.CloseIdleConnections()
	transport.TLSClientConfig = security
	request := must(http.NewRequest("GET", "https://"+c.cluster.Node(c.node).Addrs().API+"/v1/buckets", nil))
	request.Header.Set("Authorization", "Bearer "+token)
	response := must(transport.RoundTrip(request))
	body := must(io.ReadAll(response.Body))
	if must(0, response.Body.Close()); response.StatusCode != http.StatusOK {
		refusals[1] = string(body)
	}
	return refusals
}

func (c *tokenCluster) callSTS(token, moreParameters string) response {
	return c.send("POST", "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=any&WebIdentityToken="+
		url.QueryEscape(token+"\n")+moreParameters, "Content-Type", "application/x-www-form-urlencoded")
}

// exchange returns a caller with the access key for a token, and the key's lifetime.
func (c *tokenCluster) exchange(token, moreParameters string) (apiCaller, time.Duration) {
	c.Helper()
	var key stsResponse
	if r := c.callSTS(token, moreParameters); r.status != http.StatusOK || xml.Unmarshal([]byte(r.body), &key) != nil {
		c.Fatalf("the exchange returned %d: %s", r.status, r.body)
	}
	return c.withAccessKey(key.AccessKeyID, key.SecretAccessKey), time.Until(must(time.Parse(time.RFC3339, key.Expiration)))
}

func (c *tokenCluster) wantRefusedEverywhere(token, reason string) {
	c.Helper()
	refusals := c.listBuckets(token, c.transport.TLSClientConfig)
	for i, got := range append(refusals[:], c.callSTS(token, "").body) {
		if !strings.Contains(got, reason) {
			c.Errorf("%s answered %q, want a refusal with %q", []string{"gRPC", "HTTP", "STS"}[i], got, reason)
		}
	}
}

func TestTokensAreRefusedOnEveryAPI(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startTokenCluster(t, 1)
		valid := c.Token(c.key, time.Hour, nil)
		if refusals := c.listBuckets(valid, c.transport.TLSClientConfig); refusals != [2]string{} {
			t.Fatalf("a valid token: %q", refusals)
		}
		c.exchange(valid, "")
		plaintext := *c
		plaintext.sign = nil
		if r := plaintext.callSTS(valid, ""); r.status != http.StatusForbidden || !strings.Contains(r.body, "requires TLS") {
			t.Errorf("without TLS, the exchange returned %d: %s", r.status, r.body)
		}
		refusals := append(c.Refusals(c.key),
			issuer.Refusal{Token: c.Token(c.key, time.Hour, issuer.Claims{"sub": "admin"}), Reason: "user oidc.admin has no grant or role"})
		for _, r := range refusals {
			time.Sleep(10 * time.Second) // lets the audit log record the refusal
			c.wantRefusedEverywhere(r.Token, r.Reason)
			for _, got := range c.listBuckets(r.Token, c.adminTLS) {
				if isIgnored := got == ""; isIgnored != r.IsForeign {
					t.Errorf("beside a certificate, the token for %q got the answer %q", r.Reason, got)
				}
			}
		}
		log := c.cluster.Log(0)
		for _, r := range append(refusals, issuer.Refusal{Token: valid, Reason: "event=AssumeRoleWithWebIdentity target=\"\" user=" + issuer.User}) {
			if parts := strings.Split(r.Token, "."); strings.Contains(log, parts[1][:40]) || parts[2] != "" && strings.Contains(log, parts[2]) {
				t.Errorf("the log has the token for %q", r.Reason)
			}
			if !strings.Contains(log, r.Reason) {
				t.Errorf("the log lacks %q", r.Reason)
			}
		}
	})
}

func TestRevokingAUserEndsTokensAndAccessKeys(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTokenCluster(t, 3), t.Context()
		token := c.Token(c.key, time.Hour, nil)
		if _, err := c.admin.RevokeToken(ctx, token); err == nil || !strings.Contains(err.Error(), "starling user revoke NAME") {
			t.Errorf("revoking a JWT returned %v", err)
		}
		for _, revoked := range [][]client.Grant{userGrants(), {{To: issuer.User}}} {
			time.Sleep(2 * time.Second)
			withKey, _ := c.exchange(token, "")
			withKey.onNode(2).do("ListTables", "").wantOK()
			must(0, c.admin.RevokeRights(ctx, revoked))
			time.Sleep(2 * time.Second)
			for c.node = range 3 {
				c.wantRefusedEverywhere(token, "has no grant or role")
				withKey.onNode(c.node).do("ListTables", "").wantError(unrecognizedClient)
			}
			c.node = 0
			must(0, c.admin.GrantRights(ctx, []client.Grant{{To: issuer.User, Role: "empty"}})) // a role is enough
		}
	})
}

func TestNewGrantRevivesOnlyExchangedKeys(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTokenCluster(t, 3), t.Context()
		token := c.Token(c.key, time.Hour, nil)
		time.Sleep(2 * time.Second)
		exchanged, _ := c.exchange(token, "")
		var revoked stsResponse
		must(0, xml.Unmarshal([]byte(c.callSTS(token, "").body), &revoked))
		must(c.admin.RevokeToken(ctx, revoked.AccessKeyID))
		created := must(c.admin.CreateToken(ctx, issuer.User, time.Hour, client.AsAccessKey()))
		withCreated := c.withAccessKey(created.AccessKey())
		withCreated.do("ListTables", "").wantOK()

		must(0, c.admin.RevokeRights(ctx, []client.Grant{{To: issuer.User}}))
		exchanged.do("ListTables", "").wantError(unrecognizedClient)
		must(0, c.admin.GrantRights(ctx, userGrants()))
		time.Sleep(2 * time.Second)
		for i := range 3 {
			exchanged.onNode(i).do("ListTables", "").wantOK()
			withCreated.onNode(i).do("ListTables", "").wantError(unrecognizedClient)
			c.withAccessKey(revoked.AccessKeyID, revoked.SecretAccessKey).onNode(i).do("ListTables", "").wantError(unrecognizedClient)
		}
	})
}

func TestSubjectsOfCommonIssuers(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTokenCluster(t, 1), t.Context()
		for subject, user := range map[string]string{
			"repo:acme/shop:environment:EU West":   "oidc.repo:acme/shop:environment:EU%20West",
			"auth0|5f7c8ec7":                       "'oidc.auth0|5f7c8ec7'",
			"Ab3dEf6h@clients":                     "oidc.Ab3dEf6h@clients",
			"spiffe://" + strings.Repeat("a", 498): "oidc.spiffe://" + strings.Repeat("a", 498),
		} {
			token := c.Token(c.key, time.Hour, issuer.Claims{"sub": subject})
			if got := c.listBuckets(token, c.transport.TLSClientConfig)[0]; !strings.Contains(got, "starling user grant "+user) {
				t.Errorf("without a grant, %s gets %q", subject, got)
			}
			user = strings.Trim(user, "'")
			must(0, c.admin.GrantRights(ctx, []client.Grant{{To: user, Right: client.PermissionWrite, Bucket: "default"}}))
			must(c.admin.SetUserQuota(ctx, user, client.UserQuotaChange{RequestsPerSecond: 1000}))
			must(c.clientWith(func() string { return token }).Put(ctx, "default", client.NewKey("k", ""), []byte("v")))
			var key stsResponse
			must(0, xml.Unmarshal([]byte(c.callSTS(token, "").body), &key))
			withKey := c.withAccessKey(key.AccessKeyID, key.SecretAccessKey)
			withKey.do("ListTables", "").wantOK()
			must(c.admin.RevokeToken(ctx, key.AccessKeyID))
			withKey.do("ListTables", "").wantError(unrecognizedClient)
			must(0, c.admin.RevokeRights(ctx, []client.Grant{{To: user}}))
			c.wantRefusedEverywhere(token, "has no grant or role")
		}
	})
}

func TestTokenYieldsNothingThatOutlivesIt(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTokenCluster(t, 1), t.Context()
		must(0, c.admin.GrantRights(ctx, []client.Grant{{To: issuer.User, Right: client.PermissionAdmin}}))
		long := c.Token(c.key, 24*time.Hour, nil)
		app := c.clientWith(func() string { return long })
		for _, user := range []string{issuer.User, "ann"} {
			_, tokenErr := app.CreateToken(ctx, user, time.Minute)
			_, keyErr := app.CreateToken(ctx, user, time.Minute, client.AsAccessKey())
			for _, err := range []error{tokenErr, keyErr, app.SetPassword(ctx, user, "a long password")} {
				if !errors.Is(err, client.ErrPermission) || !strings.Contains(err.Error(), "a token of another issuer") {
					t.Errorf("a credential for %s: %v", user, err)
				}
			}
		}
		for _, test := range []struct {
			tokenTTL   time.Duration
			parameters string
			want       time.Duration
		}{{time.Minute, "", time.Minute}, {time.Hour, "&DurationSeconds=90", 90 * time.Second}, {24 * time.Hour, "&DurationSeconds=43200", time.Hour}} {
			withKey, ttl := c.exchange(c.Token(c.key, test.tokenTTL, nil), test.parameters)
			if margin := min(time.Minute, test.want/4); ttl > test.want-margin || ttl < test.want-margin-2*time.Second {
				t.Errorf("%+v: the key is announced as valid for %v", test, ttl)
			}
			if test.want < time.Hour {
				time.Sleep(test.want - 2*time.Second)
				withKey.do("ListTables", "").wantOK()
				time.Sleep(2 * time.Second)
				withKey.do("ListTables", "").wantError(expiredToken)
			}
		}
		for parameters, want := range map[string]string{
			"&Policy=x": "not supported", "&DurationSeconds=0": "positive integer", "&Action=AssumeRole": "repeated",
			"&%": "not correctly encoded", "&x=" + strings.Repeat("x", 1<<20): "at most 262144 bytes",
		} {
			if r := c.callSTS(long, parameters); r.status != http.StatusBadRequest || !strings.Contains(r.body, want) {
				t.Errorf("%.20s: got %d %s, want %q", parameters, r.status, r.body, want)
			}
		}
	})
}

func TestTokenUserIsAnOrdinaryUser(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTokenCluster(t, 1), t.Context()
		token, key := c.Token(c.key, time.Hour, nil), client.NewKey("k", "")
		app := c.clientWith(func() string { return token })
		must(c.admin.Top(ctx, client.TopScope{}))
		_, _, err := app.CreateBucket(ctx, client.Bucket{Name: "carts"})
		must(0, err)
		must(app.Put(ctx, "carts", key, []byte("v")))
		if _, err := app.Top(ctx, client.TopScope{}); !errors.Is(err, client.ErrPermission) {
			t.Errorf("a call without the permission returned %v", err)
		}
		if users := must(c.admin.Top(ctx, client.TopScope{MinWindow: time.Second})).Users; len(users) != 1 || users[0].User != issuer.User {
			t.Errorf("top has the users %+v", users)
		}
		if !strings.Contains(c.cluster.Log(0), "event=CreateBucket target=carts user="+issuer.User) {
			t.Errorf("the audit log does not name the user:\n%s", c.cluster.Log(0))
		}
		must(c.admin.SetUserQuota(ctx, issuer.User, client.UserQuotaChange{RequestsPerSecond: 1}))
		for i := 0; !errors.Is(err, client.ErrRateQuota); i++ {
			if _, err = app.Get(ctx, "carts", key, client.Timeout(10*time.Millisecond)); i == 100 {
				t.Fatal("the quota does not apply")
			}
		}

		must(0, os.Remove(c.keysFile))
		time.Sleep(3 * time.Second)
		if findings := must(doctor.RunChecks(ctx, c.admin)); !slices.ContainsFunc(findings, func(f doctor.Finding) bool {
			return f.State == doctor.StateWarn && strings.Contains(f.Message, "n1 cannot load all keys for signed tokens: --oidc-keys")
		}) {
			t.Errorf("doctor does not report the missing file: %+v", findings)
		}
	})
}

// TestExpiringJWTBehavesLikeOwnToken holds a lease and follows a feed past the expiry of each kind of token.
func TestExpiringJWTBehavesLikeOwnToken(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startTokenCluster(t, 1)
		must(0, c.admin.SetArchiving(t.Context(), true))
		const ttl = 20 * time.Second
		var users sync.WaitGroup
		defer users.Wait()
		for kind, issue := range map[string]func() string{
			"own": func() string { return must(c.admin.CreateToken(t.Context(), issuer.User, ttl)).Text() },
			"jwt": func() string { return c.Token(c.key, ttl, nil) },
		} {
			start, fixed := time.Now(), issue()
			for isRenewed, token := range map[bool]func() string{true: issue, false: func() string { return fixed }} {
				app, name := c.clientWith(token), fmt.Sprint(kind, "-", isRenewed)
				ctx, cancel := context.WithTimeout(t.Context(), 3*ttl)
				t.Cleanup(cancel)
				check := func(what string, err error) {
					if lasted := time.Since(start); lasted < ttl-time.Second || (ctx.Err() != nil) != isRenewed {
						t.Errorf("%s: the %s ended after %v: %v", name, what, lasted, err)
					}
				}
				held := must(lease.Acquire(t.Context(), app, name, lease.TTL(10*time.Second)))
				users.Go(func() {
					select {
					case <-held.Context().Done():
					case <-ctx.Done():
					}
					check("lease", context.Cause(held.Context()))
					_ = held.Release() // fails if the lease is lost
				})
				users.Go(func() {
					for _, err := range app.Watch(ctx, "default", client.WatchOptions{}) {
						if err != nil {
							time.Sleep(time.Millisecond) // the node sees the deadline at the same instant as ctx
							check("feed", err)
						}
					}
				})
			}
		}
	})
}

func TestClientsAvoidANodeWithoutKeys(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startTokenCluster(t, 3)
		token := c.Token(c.key, time.Hour, nil)
		app := c.clientWith(func() string { return token })
		must(0, os.Remove(c.keysFile)) // the running nodes keep their keys
		c.cluster.Stop(0)
		c.cluster.Start(0)
		c.cluster.Eventually("the node is ready", func() bool { return c.cluster.Node(0).NotReady() == "" })
		time.Sleep(10 * time.Second) // the client reconnects
		for i := range 30 {
			key := client.NewKey(fmt.Sprint(i), "")
			must(app.Put(t.Context(), "default", key, []byte("v")))
			must(app.Get(t.Context(), "default", key))
		}
		if r := c.callSTS(token, ""); r.status != http.StatusServiceUnavailable {
			t.Errorf("the exchange returned %d, which an SDK does not retry: %s", r.status, r.body)
		}
		if refusals := c.listBuckets(token, c.adminTLS); refusals != [2]string{} {
			t.Errorf("the token may be a proxy's, but a caller with a certificate got %q", refusals)
		}
	})
}

// The node disables the stream with the credentials of the native request.
func TestTokenUserDropsTableWithStream(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startTokenCluster(t, 1)
		token := c.Token(c.key, time.Hour, nil)
		caller, _ := c.exchange(token, "")
		caller.createStreamedTable("events", bothImages)
		must(0, c.clientWith(func() string { return token }).DropBucket(t.Context(), "events"))
		for _, event := range []string{"AlterBucket", "DropBucket"} {
			if !strings.Contains(c.cluster.Log(0), "event="+event+" target=events user="+issuer.User) {
				t.Errorf("the audit log lacks the user's %s:\n%s", event, c.cluster.Log(0))
			}
		}
	})
}
