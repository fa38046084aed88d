//go:build linux

package dynamodb

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodbstreams"

	"github.com/starling-db/starling/test/issuer"
	"github.com/starling-db/starling/test/proctest"
)

// setDocumentedVariables sets the variables of the security page's section on AWS SDKs. The Kubernetes page must
// have them too.
func setDocumentedVariables(t *testing.T, values *strings.Replacer) {
	page, err := os.ReadFile("../../docs/operate/security.md")
	must(t, err)
	kubernetesPage, err := os.ReadFile("../../docs/operate/kubernetes.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "### AWS SDKs")
	block := values.Replace(strings.Split(section, "```")[1])
	for _, variable := range regexp.MustCompile(`(\w+)=(\S+)`).FindAllStringSubmatch(block, -1) {
		if t.Setenv(variable[1], variable[2]); !strings.Contains(string(kubernetesPage), variable[1]+"=") {
			t.Errorf("the Kubernetes page lacks %s", variable[1])
		}
	}
	for _, name := range []string{"AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_DYNAMODB"} {
		if !strings.HasPrefix(os.Getenv(name), "https://127.") {
			t.Fatalf("%s is not a loopback address", name)
		}
	}
}

// TestWebIdentity configures the SDK with environment variables alone, as in a pod. The nodes fetch their keys from
// a real issuer. It needs Linux, where SSL_CERT_FILE makes them trust that issuer.
func TestWebIdentity(t *testing.T) {
	dir, key := t.TempDir(), issuer.NewRSAKey(2048)
	write := func(name, content string) string {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		return filepath.Join(dir, name)
	}
	kubernetes := &issuer.Issuer{Audience: "starling://" + clusterName}
	kubernetes.Publish(key)
	server := httptest.NewUnstartedServer(kubernetes)
	kubernetes.URL = "https://" + server.Listener.Addr().String()
	server.StartTLS()
	defer server.Close()
	t.Setenv("SSL_CERT_FILE", write("issuer.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))))
	c := startTLSCluster(t, "--oidc-issuers", kubernetes.URL)
	c.newUser(t, issuer.User, "read write manage --bucket carts*")

	const ttl = 8 * time.Second
	write("token", kubernetes.Token(key, ttl, nil))
	setDocumentedVariables(t, strings.NewReplacer("/run/billing/token", filepath.Join(dir, "token"), "trust/", c.certs+"/",
		"STS=https://10.0.0.1:7404", "STS="+c.endpoints[0].String(), "https://10.0.0.1:7404", c.endpoints[1].String()))
	for name, value := range map[string]string{
		"AWS_EC2_METADATA_DISABLED": "true",
		// The developer's own settings must not take precedence.
		"AWS_ACCESS_KEY_ID": "", "AWS_ACCESS_KEY": "", "AWS_PROFILE": "", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}
	settings, err := config.LoadDefaultConfig(t.Context())
	must(t, err)
	db, keyIDs := dynamodb.NewFromConfig(settings), map[string]bool{}
	createTable(t, db, "carts")
	streams := dynamodbstreams.NewFromConfig(settings)
	if streams.Options().BaseEndpoint == nil {
		t.Fatal("a Streams client would contact Amazon")
	}
	_, err = streams.ListStreams(t.Context(), &dynamodbstreams.ListStreamsInput{TableName: new("carts")})
	must(t, err)
	for deadline := time.Now().Add(2*ttl + proctest.WaitTimeout); len(keyIDs) < 3; time.Sleep(100 * time.Millisecond) {
		write("token", kubernetes.Token(key, ttl, nil))
		credentials, err := settings.Credentials.Retrieve(t.Context())
		must(t, err)
		keyIDs[credentials.AccessKeyID] = true
		runScript(t, db, "PutItem TableName: carts, Item: {pk: a} -> ok")
		if t.Failed() || time.Now().After(deadline) {
			t.Fatalf("the SDK has used %d access keys, want 3", len(keyIDs))
		}
	}

	// A restarted node has the keys although the issuer is down.
	kubernetes.Down.Store(true)
	c.Terminate(proctest.WaitTimeout, 0)
	c.Restart(0)
	c.cli(t, "health --wait 1m")
	write("token", kubernetes.Token(key, time.Hour, nil))
	settings, err = config.LoadDefaultConfig(t.Context())
	must(t, err)
	runScript(t, dynamodb.NewFromConfig(settings), "await GetItem TableName: carts, Key: {pk: a} -> Item: {pk: a}")
}
