//go:build unix

package compat

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
)

const (
	userName     = "ann"
	userPassword = "a password for tests"
)

// userQuota is the quota of a second user.
var userQuota = client.UserQuota{User: "bob", RequestsPerSecond: 2, BytesPerSecond: 1 << 20}

// createUsers creates a user who may only read and, if r supports it, one with userQuota. It stores their
// credentials in vars.
func createUsers(t *testing.T, r release.Release, addr, snapshotDir string, vars map[string]string) {
	ctx := t.Context()
	tlsConfig, err := client.LoadTLS(filepath.Join(snapshotDir, snapshotCerts))
	must(t, err)
	admin, err := client.Open(ctx, []string{addr}, client.WithTLS(tlsConfig))
	must(t, err)
	defer admin.Close()
	must(t, admin.GrantRights(ctx, []client.Grant{{To: "@readers", Right: client.PermissionRead, Bucket: "*"}}))
	must(t, admin.GrantRights(ctx, []client.Grant{{To: userName, Role: "readers"}}))
	must(t, admin.SetPassword(ctx, userName, userPassword))
	issue := func(opts ...client.CallOption) client.Token {
		token, err := admin.CreateToken(ctx, userName, 24*time.Hour, opts...)
		must(t, err)
		return token
	}
	vars["key ID"], vars["secret key"] = issue(client.AsAccessKey()).AccessKey()
	vars["valid token"] = issue().Text()
	vars["revoked token"] = issue().Text()
	_, err = admin.RevokeToken(ctx, vars["revoked token"])
	must(t, err)
	if !r.HasQuotas {
		return
	}
	must(t, admin.GrantRights(ctx, []client.Grant{{To: userQuota.User, Role: "readers"}}))
	_, err = admin.SetUserQuota(ctx, userQuota.User,
		client.UserQuotaChange{RequestsPerSecond: userQuota.RequestsPerSecond, BytesPerSecond: userQuota.BytesPerSecond})
	must(t, err)
	token, err := admin.CreateToken(ctx, userQuota.User, 24*time.Hour)
	must(t, err)
	vars["token with a quota"] = token.Text()
}

// checkUser checks the password, tokens, access key and permissions of the first user from createUsers.
func checkUser(t *testing.T, n *apiNode) {
	login, err := n.admin.Login(t.Context(), userName, userPassword)
	must(t, err)
	const read = "GET last/items/a"
	for _, c := range []struct {
		name, line, authorization string
		want                      int
	}{
		{"login", read, "Bearer " + login.Text(), http.StatusOK},
		{"token", read, "Bearer " + n.vars["valid token"], http.StatusOK},
		{"token without permission", "PUT last/items/a", "Bearer " + n.vars["valid token"], http.StatusForbidden},
		{"revoked token", read, "Bearer " + n.vars["revoked token"], http.StatusUnauthorized},
		{"access key", "DDB ListTables {}", signListTables(n.vars["key ID"], n.vars["secret key"]), http.StatusOK},
		{"wrong secret key", "DDB ListTables {}", signListTables(n.vars["key ID"], "wrong"), http.StatusBadRequest},
	} {
		request := n.newRequest(c.line)
		request.Header.Set("Authorization", c.authorization)
		request.Header.Set("X-Amz-Date", signingTime())
		if response, body := n.send(request); response.StatusCode != c.want {
			t.Errorf("%s: status %d, want %d: %s", c.name, response.StatusCode, c.want, body)
		}
	}
}

// checkUserQuota checks that userQuota is listed, and that it throttles only its user.
func checkUserQuota(t *testing.T, n *apiNode) {
	quotas, err := n.admin.ListUserQuotas(t.Context())
	must(t, err)
	if !slices.Equal(quotas, []client.UserQuota{userQuota}) {
		t.Errorf("the quotas are %+v, want %+v", quotas, userQuota)
	}
	for token, want := range map[string][]int{
		"token with a quota": {http.StatusOK, http.StatusTooManyRequests},
		"valid token":        {http.StatusOK},
	} {
		var statuses []int
		for range 5 * userQuota.RequestsPerSecond { // no fake time passes
			request := n.newRequest("GET last/items/a")
			request.Header.Set("Authorization", "Bearer "+n.vars[token])
			response, _ := n.send(request)
			statuses = append(statuses, response.StatusCode)
		}
		if got := slices.Compact(statuses); !slices.Equal(got, want) {
			t.Errorf("a burst with the %s has the statuses %v, want %v", token, got, want)
		}
	}
}

func signingTime() string { return time.Now().UTC().Format("20060102T150405Z") }

// signListTables returns the Authorization header (AWS Signature Version 4) of an empty ListTables
// request.
func signListTables(keyID, secretKey string) string {
	const headers = "host;x-amz-date;x-amz-target"
	now := signingTime()
	scope := now[:8] + "/us-east-1/dynamodb/aws4_request"
	canonical := fmt.Appendf(nil, "POST\n/\n\nhost:%s\nx-amz-date:%s\nx-amz-target:%s\n\n%s\n%x",
		apiAddr, now, "DynamoDB_20120810.ListTables", headers, sha256.Sum256([]byte("{}")))
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256(canonical))
	signature := []byte("AWS4" + secretKey)
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(part))
		signature = mac.Sum(nil)
	}
	return fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		keyID, scope, headers, signature)
}
