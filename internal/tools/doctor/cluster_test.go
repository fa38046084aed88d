package doctor_test

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node/config"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// problems returns the messages of one check's warnings and failures.
func problems(t *testing.T, c *client.Client, check string) string {
	t.Helper()
	var messages []string
	for _, f := range must(doctor.RunChecks(t.Context(), c)) {
		if f.Check == check && f.State != doctor.StateOK {
			messages = append(messages, f.Message)
		}
	}
	return strings.Join(messages, "\n")
}

func TestSameDiagnosisThroughEveryNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3})
		want := func(check, want string, through ...int) {
			t.Helper()
			for _, i := range through {
				if got := problems(t, client.Through(c.Conn(i)), check); got != want {
					t.Errorf("%s through %s: got %q, want %q", check, c.Name(i), got, want)
				}
			}
		}
		c.CutLink(2, 1)
		time.Sleep(25 * time.Second)
		want("network", "the link between n2 and n3 is broken", 0, 1, 2)
		want("failures", "", 0, 1, 2)
		want("nodes", "the data, load and settings of n3 were not checked, because of a broken link", 1)

		c.Heal()
		time.Sleep(20 * time.Second)
		want("network", "", 0, 1, 2)

		c.SetLinkDelay(2, 0, 80*time.Millisecond)
		c.SetLinkDelay(2, 1, 80*time.Millisecond)
		time.Sleep(70 * time.Second)
		want("network", "n3 is slow", 0, 1, 2)

		c.Heal()
		c.Crash(2)
		time.Sleep(20 * time.Second)
		want("network", "", 0, 1)
		want("failures", "N=3 (bucket default): with n3 unavailable, quorum survives no node failure", 0, 1)

		c.Start(2)
		c.WaitReady()
		want("network", "", 0, 1, 2)
	})
}

// startSecureNode returns a function that connects as a user, with a certificate of the given lifetime.
func startSecureNode(t *testing.T) (*testcluster.Cluster, func(string, time.Duration, ...client.Option) *client.Client) {
	ca, dir := must(identity.NewAuthority("test", time.Now())), t.TempDir()
	for name, pem := range map[string][]byte{certs.CACertFile: ca.Cert, certs.CAKeyFile: ca.Key} {
		must(0, os.WriteFile(filepath.Join(dir, name), pem, 0o600))
	}
	c := testcluster.New(t, testcluster.Options{
		Nodes: 1, SkipWaitReady: true, Configure: func(_ int, c *config.Config) { c.Certs = dir },
	})
	c.Eventually("the node is ready", func() bool { return c.Node(0).NotReady() == "" })
	return c, func(user string, ttl time.Duration, opts ...client.Option) *client.Client {
		name := identity.Name{Cluster: "test", Kind: identity.User, Name: user}
		pair := must(must(identity.LoadAuthority(ca.Cert, ca.Key)).Issue(name, nil, time.Now(), ttl))
		return c.Client(append(opts, client.WithTLS(&tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{must(tls.X509KeyPair(pair.Cert, pair.Key))},
		}))...)
	}
}

func credentialExpiryMetric(c *testcluster.Cluster, token client.Token) float64 {
	transport := c.HTTPTransport()
	defer transport.CloseIdleConnections()
	transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	request := must(http.NewRequest("GET", "https://"+c.HTTPAddr(0)+"/metrics", nil))
	request.Header.Set("Authorization", "Bearer "+token.Text())
	response := must(transport.RoundTrip(request))
	defer response.Body.Close()
	_, rest, _ := strings.Cut(string(must(io.ReadAll(response.Body))), "\nstarling_client_credential_expires_seconds ")
	value, _, _ := strings.Cut(rest, "\n")
	return must(strconv.ParseFloat(value, 64))
}

func TestExpiringClientCertificateIsAnnouncedUntilReplaced(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, as := startSecureNode(t)
		admin := as("admin", 365*24*time.Hour)
		token := must(admin.CreateToken(t.Context(), "admin", time.Hour))
		want := func(finding string, seconds float64) {
			t.Helper()
			if got := problems(t, admin, "access"); !strings.HasPrefix(got, finding) || finding == "" && got != "" {
				t.Errorf("got %q, want %q", got, finding)
			}
			if got := credentialExpiryMetric(c, token); got > seconds || got < seconds*0.99 {
				t.Errorf("the metric is %v, want %v", got, seconds)
			}
		}
		want("", 0)
		old := as("billing", 250*time.Hour)
		must(old.ListBuckets(t.Context()))
		want("a certificate of user billing is in use and expires in 10 days", 250*3600)
		must(0, old.Close())
		must(as("billing", 365*24*time.Hour).ListBuckets(t.Context()))
		time.Sleep(11 * time.Minute)
		want("", 0)
	})
}

func TestExpiringTokenIsNamedOnlyToItsUserAndAdmins(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		_, connect := startSecureNode(t)
		as := func(user string, opts ...client.Option) *client.Client {
			return connect(user, 365*24*time.Hour, opts...)
		}
		admin := as("admin")
		must(0, admin.GrantRights(t.Context(), []client.Grant{
			{To: "app", Right: client.PermissionView}, {To: "viewer", Right: client.PermissionView},
		}))
		token := must(admin.CreateToken(t.Context(), "app", 72*time.Hour))
		app := as("app", client.WithToken(func(context.Context) (string, error) { return token.Text(), nil }))
		must(app.Status(t.Context()))
		time.Sleep(time.Hour)
		for _, cl := range []*client.Client{app, admin} {
			if got := problems(t, cl, "access"); !strings.HasPrefix(got, "a token of user app is in use and expires in 2 days") {
				t.Errorf("got %q", got)
			}
		}
		got := must(as("viewer").Status(t.Context())).ExpiringTokens
		if len(got) != 1 || got[0].User != "" || got[0].ID != "" {
			t.Errorf("another user sees %+v", got)
		}
	})
}

func TestIndexWithTheRulesOfRelease03IsNamed(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 1})
		must(cluster.Client().Indexes("default").Create(t.Context(), "n", []client.IndexField{{Type: client.IndexNumber}}))
		cluster.RewriteMetadata(0,
			func(d *peerpb.ClusterDocument) { d.Buckets["default"].Bucket.Indexes[0].Version = 0 })
		c := cluster.Client()
		time.Sleep(time.Second)
		must(c.Set(t.Context(), "default", client.NewKey("k", ""), []byte(`".5"`)))
		if got := problems(t, c, "indexes"); !strings.HasPrefix(got, "index n of bucket default keeps the rules of release 0.3") {
			t.Errorf("got %q", got)
		}
	})
}
