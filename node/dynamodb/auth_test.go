package dynamodb

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
)

// withAccessKey returns a caller that signs its requests with an access key.
func (c apiCaller) withAccessKey(id, secret string) apiCaller {
	c.sign = func(r *http.Request, body string) {
		const signedHeaders = "host;x-amz-date;x-amz-target"
		now, bodyHash := time.Now().UTC().Format("20060102T150405Z"), fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
		scope := now[:8] + "/local/dynamodb/aws4_request"
		canonical := fmt.Appendf(nil, "POST\n/\n\nhost:%s\nx-amz-date:%s\nx-amz-target:%s\n\n%s\n%s",
			r.Host, now, r.Header.Get("X-Amz-Target"), signedHeaders, bodyHash)
		stringToSign := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256(canonical))
		mac := []byte("AWS4" + secret)
		for _, text := range append(strings.Split(scope, "/"), stringToSign) {
			h := hmac.New(sha256.New, mac)
			h.Write([]byte(text))
			mac = h.Sum(nil)
		}
		r.Header.Set("X-Amz-Date", now)
		r.Header.Set("X-Amz-Content-Sha256", bodyHash)
		r.Header.Set("Authorization",
			fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", id, scope, signedHeaders, mac))
	}
	return c
}

// startSecureNode returns a caller without credentials, and the native client of the admin user.
func startSecureNode(t *testing.T) (apiCaller, *client.Client) { return startSecureCluster(t, 1) }

func startSecureCluster(t *testing.T, nodes int) (apiCaller, *client.Client) {
	ca, dir := must(identity.NewAuthority("test", time.Now())), t.TempDir()
	for name, pem := range map[string][]byte{certs.CACertFile: ca.Cert, certs.CAKeyFile: ca.Key} {
		must(0, os.WriteFile(filepath.Join(dir, name), pem, 0o600))
	}
	c := startCluster(t, nodes, dir)
	c.transport.TLSClientConfig, c.sign = &tls.Config{InsecureSkipVerify: true}, func(*http.Request, string) {}
	admin := must(must(identity.LoadAuthority(ca.Cert, ca.Key)).Issue(
		identity.Name{Cluster: "test", Kind: identity.User, Name: "admin"}, nil, time.Now(), time.Hour))
	tlsConfig := c.transport.TLSClientConfig.Clone()
	tlsConfig.Certificates = []tls.Certificate{must(tls.X509KeyPair(admin.Cert, admin.Key))}
	return c, c.cluster.Client(client.WithTLS(tlsConfig))
}

func TestPermissions(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureNode(t)
		newKey := func(user string, permissions ...client.Permission) (id, secret string) {
			for _, p := range permissions {
				must(0, native.GrantRights(t.Context(), []client.Grant{{To: user, Right: p, Bucket: "secure", Prefix: []byte("a")}}))
			}
			return must(native.CreateToken(t.Context(), user, time.Hour, client.AsAccessKey())).AccessKey()
		}
		id, secret := newKey("admin")
		admin := c.withAccessKey(id, secret)
		table := admin.createTable("secure")
		c.do("ListTables", "").wantError(missingCredentials)
		c.withAccessKey("AKIAUNKNOWN", secret).do("ListTables", "").wantError(unrecognizedClient)
		c.withAccessKey(id, "wrong").do("ListTables", "").wantError(invalidSignature)
		c.sign = func(r *http.Request, _ string) { admin.sign(r, "{}") }
		c.do("ListTables", `"Limit":1`).wantError(invalidSignature)

		writer := c.withAccessKey(newKey("writer", client.PermissionWrite))
		writer.do("DeleteTable", "%s", table).wantError(accessDenied)
		writer.do("BatchWriteItem", `"RequestItems":{"secure":[{"PutRequest":{"Item":{"k":{"S":"a"}}}},`+
			`{"PutRequest":{"Item":{"k":{"S":"b"}}}}]}`).wantError(accessDenied)
		admin.do("Scan", "%s", table).wantOK("Count=0")
		writer.do("PutItem", "%s,%s", table,
			`"Item":{"k":{"S":"a"},"e":{"N":"`+fmt.Sprint(time.Now().Unix()-1)+`"}}`).wantOK()

		// A user without the read permission must not read an item by joining another user's group commit.
		update := func(c apiCaller) func() response {
			return func() response { return c.do("UpdateItem", `%s,%s,"ReturnValues":"ALL_OLD"`, table, keyA) }
		}
		got := c.runQueued(nil, update(admin), update(admin), update(writer))
		got[1].wantOK()
		got[2].wantError(accessDenied)

		admin.do("UpdateTimeToLive", `%s,"TimeToLiveSpecification":{"AttributeName":"e","Enabled":true}`, table).wantOK()
		c.cluster.Eventually("the node deletes the expired item with its own permissions", func() bool {
			return admin.do("GetItem", "%s,%s", table, keyA).wantOK().field("Item") == ""
		})
		must(native.RevokeToken(t.Context(), id))
		admin.do("ListTables", "").wantError(unrecognizedClient)
	})
}

func TestTableChangesAreBucketEventsOfTheirUser(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureNode(t)
		must(0, native.GrantRights(t.Context(), []client.Grant{{To: "ann", Right: client.PermissionManage, Bucket: "ord*"}}))
		ann := c.withAccessKey(must(native.CreateToken(t.Context(), "ann", time.Hour, client.AsAccessKey())).AccessKey())
		table := ann.createTable("orders")
		ann.do("UpdateTimeToLive", `%s,"TimeToLiveSpecification":{"AttributeName":"e","Enabled":true}`, table).wantOK()
		ann.do("DeleteTable", "%s", table).wantOK()
		var got []string
		for _, e := range must(native.Activity(t.Context(), client.ActivityScope{BucketEvents: true})).BucketEvents.Events {
			got = append(got, e.User+": "+e.Change+" "+e.Bucket)
		}
		if want := "ann: drop bucket orders; ann: alter schema orders; ann: create bucket orders"; strings.Join(got, "; ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
