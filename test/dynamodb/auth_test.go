//go:build unix

package dynamodb

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
)

func TestAccessKeys(t *testing.T) {
	c := startTLSCluster(t)
	admin := c.newUser(t, "admin")
	runScript(t, c.newSDKClient(admin), `use shop
CreateTable BillingMode: PAY_PER_REQUEST, {{attrs "pk:S g:S"}}, {{key "pk"}},
  GlobalSecondaryIndexes: [{IndexName: global, {{key "g"}}, Projection: {ProjectionType: ALL}}] -> ok
PutItem Item: {pk: bob/1, g: x} -> ok`)
	createTable(t, c.newSDKClient(admin), "private")

	t.Run("signatures", func(t *testing.T) { c.testSignatures(t, admin) })
	t.Run("altered requests", func(t *testing.T) { c.testAlteredRequests(t, admin) })
	t.Run("boto3", func(t *testing.T) { c.testBoto3(t, admin) })
	t.Run("AWS CLI", func(t *testing.T) { c.testAWSCLI(t, admin) })
	t.Run("revocation", c.testRevocation)
	for user, grant := range map[string]string{
		"reader": "read --bucket shop", "writer": "write --bucket shop", "editor": "read write --bucket shop",
		"prefix": "read write delete --bucket shop --prefix ann/", "manager": "manage --bucket team*",
	} {
		t.Run(user, func(t *testing.T) {
			text, err := os.ReadFile("testdata/permissions/" + user + ".txt")
			must(t, err)
			runScript(t, c.newSDKClient(c.newUser(t, user, grant)), string(text))
			runScript(t, c.newSDKClient(admin), "GetItem TableName: shop, Key: {pk: bob/1} -> Item: {pk: bob/1, g: x}")
		})
	}
	t.Run("TTL", func(t *testing.T) {
		runScript(t, c.newSDKClient(admin), `use private
PutItem Item: {pk: a, expires: {{unix -1}}} -> ok
UpdateTimeToLive TimeToLiveSpecification: {Enabled: true, AttributeName: expires} -> ok
await Scan -> Items: []`)
	})
}

// newUser grants permissions to a user, and returns a new access key once all nodes accept it.
func (c *cluster) newUser(t testing.TB, name string, grants ...string) (key accessKey) {
	for _, grant := range grants {
		c.cli(t, "user grant "+name+" "+grant)
	}
	must(t, json.Unmarshal([]byte(c.cli(t, "user key -o json", name)), &key))
	runScript(t, c.newSDKClient(key), "await ListTables -> ok")
	return key
}

func (c *cluster) testSignatures(t *testing.T, key accessKey) {
	for name, tc := range map[string]struct {
		key  accessKey
		skew time.Duration
		want string
	}{
		"10 minutes behind": {key, -10 * time.Minute, ""},
		"10 minutes ahead":  {key, 10 * time.Minute, ""},
		"20 minutes behind": {key, -20 * time.Minute, "InvalidSignatureException"},
		"20 minutes ahead":  {key, 20 * time.Minute, "InvalidSignatureException"},
		"wrong secret":      {accessKey{key.ID, "wrong"}, 0, "InvalidSignatureException"},
		"truncated ID":      {accessKey{key.ID[:len(key.ID)-8], key.Secret}, 0, "UnrecognizedClientException"},
		"unknown ID":        {dummyKey, 0, "UnrecognizedClientException"},
	} {
		checkEqual(t, name,
			c.errorType(t, c.newRequest(t, 0, tc.key, time.Now().Add(tc.skew), "ListTables", "{}")), tc.want)
	}
}

func (c *cluster) testAlteredRequests(t *testing.T, key accessKey) {
	const body = `{"TableName":"shop","Key":{"pk":{"S":"1"}}}`
	check := func(name, want string, alter func(*http.Request)) {
		r := c.newRequest(t, 0, key, time.Now(), "GetItem", body)
		alter(r)
		checkEqual(t, name, c.errorType(t, r), want)
	}
	alterBody := func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader(strings.ReplaceAll(body, "1", "2"))) }
	check("unaltered", "", func(*http.Request) {})
	check("body", "InvalidSignatureException", alterBody)
	check("body, with the original hash", "InvalidSignatureException", func(r *http.Request) {
		alterBody(r)
		r.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256([]byte(body))))
	})
	check("operation", "InvalidSignatureException", func(r *http.Request) {
		r.Header.Set("X-Amz-Target", "DynamoDB_20120810.DeleteItem")
	})
	check("host", "InvalidSignatureException", func(r *http.Request) { r.Host = c.endpoints[1].Host })
	check("no date", "IncompleteSignatureException", func(r *http.Request) { r.Header.Del("X-Amz-Date") })
	check("unsigned", "MissingAuthenticationTokenException", func(r *http.Request) { r.Header.Del("Authorization") })
}

func (c *cluster) testRevocation(t *testing.T) {
	const get = "await GetItem TableName: shop, Key: {pk: a} -> "
	first, second := c.newUser(t, "eve", "read --bucket shop"), c.newUser(t, "eve")
	runScript(t, c.newSDKClient(first), get+"ok")
	c.cli(t, "user revoke-token", first.ID)
	runScript(t, c.newSDKClient(first), get+"UnrecognizedClientException")
	runScript(t, c.newSDKClient(second), get+"ok")
	c.cli(t, "user revoke eve read --bucket shop")
	runScript(t, c.newSDKClient(second), get+"AccessDeniedException")
	c.cli(t, "user revoke eve")
	runScript(t, c.newSDKClient(second), get+"UnrecognizedClientException")
}
