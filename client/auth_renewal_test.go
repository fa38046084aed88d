package client_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/node/config"
)

// credentialLifetime is how long the first credential of an expiringUser lasts.
const credentialLifetime = 8 * time.Second

// expiringUser is a user of a real node whose credential a test can replace.
type expiringUser struct {
	*testing.T
	cluster   *testcluster.Cluster
	authority *identity.Authority
	caCert    []byte
	admin     *client.Client
	kind      string
	dir       string
}

// eachCredential runs a test in fake time for each way of supplying a credential that can be renewed.
func eachCredential(t *testing.T, test func(u *expiringUser)) {
	for _, kind := range []string{"token file", "token function", "certificate"} {
		t.Run(kind, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { test(newExpiringUser(t, kind)) })
		})
	}
}

func newExpiringUser(t *testing.T, kind string) *expiringUser {
	u, nodeDir := &expiringUser{T: t, kind: kind, dir: t.TempDir()}, t.TempDir()
	ca, err := identity.NewAuthority("shop", time.Now())
	u.must(err)
	u.caCert = ca.Cert
	u.authority, err = identity.LoadAuthority(ca.Cert, ca.Key)
	u.must(err)
	key, err := archive.NewKey(rand.Reader)
	u.must(err)
	archiveDir := t.TempDir()
	place, err := store.Open(archiveDir, store.Options{})
	u.must(err)
	_, err = backup.Init(t.Context(), place, key, rand.Reader)
	u.must(err)
	u.write(nodeDir, "ca.key", ca.Key)
	u.write(nodeDir, "archive-key", []byte(key.Text()))
	u.write(u.dir, "ca.crt", ca.Cert)
	u.issueCertificate(nodeDir, "admin", 24*time.Hour)
	u.cluster = testcluster.New(t, testcluster.Options{Nodes: 1, SkipWaitReady: true, Configure: func(_ int, c *config.Config) {
		c.Cluster, c.Certs, c.Archive, c.ArchiveKey = "shop", nodeDir, archiveDir, filepath.Join(nodeDir, "archive-key")
	}})
	<-u.cluster.Node(0).Ready()
	tlsConfig, err := client.LoadTLS(nodeDir)
	u.must(err)
	u.admin = u.cluster.Client(client.WithTLS(tlsConfig))
	u.cluster.Eventually("the node issues tokens", func() bool {
		_, err := u.admin.CreateToken(t.Context(), "admin", time.Hour)
		return err == nil
	})
	u.must(u.admin.GrantRights(t.Context(), []client.Grant{{To: "app", Right: client.PermissionAdmin}}))
	return u
}

func (u *expiringUser) must(err error) {
	u.Helper()
	if err != nil {
		u.Fatal(err)
	}
}

func (u *expiringUser) write(dir, name string, contents []byte) {
	u.must(os.WriteFile(filepath.Join(dir, name), contents, 0o600))
}

func (u *expiringUser) issueCertificate(dir, user string, ttl time.Duration) {
	pair, err := u.authority.Issue(identity.Name{Cluster: "shop", Kind: identity.User, Name: user}, nil, time.Now(), ttl)
	u.must(err)
	u.write(dir, "ca.crt", u.caCert)
	u.write(dir, user+".crt", pair.Cert)
	u.write(dir, user+".key", pair.Key)
}

func (u *expiringUser) issue(ttl time.Duration) {
	if u.kind == "certificate" {
		u.issueCertificate(u.dir, "app", ttl)
		return
	}
	token, err := u.admin.CreateToken(u.Context(), "app", ttl)
	u.must(err)
	u.write(u.dir, "token", []byte(token.Text()))
}

// open returns a client whose credential lasts for credentialLifetime.
func (u *expiringUser) open(opts ...client.Option) *client.Client {
	u.issue(credentialLifetime)
	tlsConfig, err := client.LoadTLS(u.dir)
	u.must(err)
	switch path := filepath.Join(u.dir, "token"); u.kind {
	case "token file":
		opts = append(opts, client.WithTokenFile(path))
	case "token function":
		opts = append(opts, client.WithToken(func(context.Context) (string, error) {
			text, err := os.ReadFile(path)
			return string(text), err
		}))
	}
	return u.cluster.Client(append(opts, client.WithTLS(tlsConfig))...)
}

// renew replaces the credential, and waits until the first one has expired.
func (u *expiringUser) renew() {
	u.issue(time.Hour)
	time.Sleep(credentialLifetime + time.Second)
}

func (u *expiringUser) set(bucket string, key client.Key, value []byte) {
	_, err := u.admin.Set(u.Context(), bucket, key, value)
	u.must(err)
}

// numLargeValues values of largeValue exceed a stream's window, so the node must wait for the consumer.
const numLargeValues = 8

func largeValue(i int) []byte { return bytes.Repeat([]byte{byte(i)}, 1_000_000) }

func TestScanOutlastsItsCredential(t *testing.T) {
	eachCredential(t, func(u *expiringUser) {
		var got, want []byte
		for i := range numLargeValues {
			u.set(bucket, client.NewKey(fmt.Sprint(i), ""), largeValue(i))
			want = append(want, byte(i))
		}
		renew := sync.OnceFunc(u.renew)
		for page, err := range u.open(client.MaxTries(1)).Scan(u.Context(), bucket, client.ScanOptions{}) {
			u.must(err)
			for _, item := range page.Items {
				got = append(got, item.Versions[0].Value[0])
			}
			renew()
		}
		if slices.Sort(got); !bytes.Equal(got, want) {
			u.Errorf("got the items %v, want %v", got, want)
		}
	})
}

func TestHistoryOutlastsItsCredential(t *testing.T) {
	eachCredential(t, func(u *expiringUser) {
		u.must(u.admin.SetArchiving(u.Context(), true))
		time.Sleep(10 * time.Second) // for the first full backup
		key := client.NewKey("k", "")
		for i := range numLargeValues {
			u.set(bucket, key, largeValue(i))
			time.Sleep(2 * time.Second)
		}
		read := func(c *client.Client, onEntry func()) (events []string) {
			for event, err := range c.History(u.Context(), bucket, key, client.HistoryOptions{}) {
				u.must(err)
				if e := event.Entry; e != nil {
					value, _ := e.Value() // the first state has none
					events = append(events, fmt.Sprint(e.Change, e.At, value[:min(len(value), 1)]))
					onEntry()
				} else if event.Notice != nil {
					events = append(events, event.Notice.Message)
				}
			}
			return events
		}
		want := read(u.admin, func() {})
		if got := read(u.open(), sync.OnceFunc(u.renew)); !slices.Equal(got, want) || len(got) < numLargeValues {
			u.Errorf("got the events %q, want %q", got, want)
		}
	})
}

// TestWaitsOutlastTheirCredential has more waits than the retry budget allows retries.
func TestWaitsOutlastTheirCredential(t *testing.T) {
	eachCredential(t, func(u *expiringUser) {
		linear, key := createLinearizableBucket(u.T, u.admin), client.NewKey("k", "")
		c, errs := u.open(), make([]error, 150)
		var waits sync.WaitGroup
		for i := range errs {
			waits.Go(func() { _, errs[i] = c.WaitChange(u.Context(), linear, key, client.Dot{}) })
		}
		time.Sleep(time.Second)
		u.renew()
		u.set(linear, key, []byte("v"))
		waits.Wait()
		if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
			u.Errorf("%d waits failed: %v", len(errs), errs[0])
		}
	})
}

// TestFirstWriteAfterExpiry opens the shared stream with a token that has expired.
func TestFirstWriteAfterExpiry(t *testing.T) {
	eachCredential(t, func(u *expiringUser) {
		c := u.open(client.RefreshEvery(time.Hour))
		u.renew()
		_, err := c.Put(u.Context(), bucket, client.NewKey("k", ""), nil)
		u.must(err)
	})
}

// slowConn delays all replies, so that a busy client always has a call in flight. The delay ends with the
// test, because closing a client waits for its readers under a mutex, which would stop the fake clock.
type slowConn struct {
	net.Conn
	ctx context.Context
}

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	workers.Sleep(c.ctx, 30*time.Millisecond)
	return n, err
}

// TestBusyWriterOutlastsItsCredential disables retries, which some writes cannot have.
func TestBusyWriterOutlastsItsCredential(t *testing.T) {
	eachCredential(t, func(u *expiringUser) {
		c := u.open(client.MaxTries(1), client.DialWith(func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := u.cluster.Dial(ctx, addr)
			return slowConn{conn, u.Context()}, err
		}))
		start := time.Now()
		renew := sync.OnceFunc(func() { u.issue(time.Hour) })
		for i := 0; time.Since(start) < credentialLifetime+time.Second; i++ {
			if time.Since(start) > credentialLifetime/2+time.Second { // after the client's first new connection
				renew()
			}
			_, err := c.Put(u.Context(), bucket, client.NewKey(fmt.Sprint(i), ""), nil)
			u.must(err)
		}
	})
}

func TestExpiredCredentialEndsLongCalls(t *testing.T) {
	eachCredential(t, func(u *expiringUser) {
		u.must(u.admin.SetArchiving(u.Context(), true))
		_, err := lease.Take(u.Context(), u.admin, "l", lease.TTL(time.Hour))
		u.must(err)
		c := u.open()
		ctx, cancel := context.WithTimeout(u.Context(), time.Minute)
		defer cancel()
		var calls sync.WaitGroup
		defer calls.Wait()
		wantRefusal := func(call string, err error) {
			if !errors.Is(err, client.ErrPermission) || ctx.Err() != nil {
				u.Errorf("%s: got %v, want ErrPermission before the deadline", call, err)
			}
		}
		calls.Go(func() {
			_, err := lease.Acquire(ctx, c, "l")
			wantRefusal("acquire", err)
		})
		for _, err := range c.Watch(ctx, bucket, client.WatchOptions{}, client.Timeout(time.Hour)) {
			if err != nil {
				wantRefusal("watch", err)
			}
		}
	})
}
