package store

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// fakeAWS is a loopback server that fakes S3, STS, the container credentials agent and the instance
// metadata service. Stores that it opens use a fake environment and cannot dial any other address.
type fakeAWS struct {
	*httptest.Server
	t   *testing.T
	env map[string]string

	mu                 sync.Mutex
	now                time.Time
	numIssued          int    // credentials so far; the nth have the key "keyN" and are valid for an hour
	credentialRequests int    // requests to the credential services
	credentialStatus   int    // if not zero, the status of the credential services
	signedBy           string // the key and the token of the last S3 request
	revokedKey         string // S3 rejects this key
}

func newFakeAWS(t *testing.T) *fakeAWS {
	c := &fakeAWS{t: t, now: time.Now()}
	c.Server = httptest.NewServer(c)
	t.Cleanup(c.Close)
	token := writeFile(t, filepath.Join(t.TempDir(), "token"), "secret-token\n")
	c.env = map[string]string{
		"AWS_ENDPOINT_URL_STS": c.URL + "/sts", "AWS_ROLE_ARN": "backups", "AWS_WEB_IDENTITY_TOKEN_FILE": token,
		"AWS_CONTAINER_CREDENTIALS_FULL_URI": c.URL + "/container", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token,
		"AWS_EC2_METADATA_SERVICE_ENDPOINT": c.URL,
	}
	return c
}

func writeFile(t *testing.T, file, text string) string {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func (c *fakeAWS) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if strings.HasPrefix(r.URL.Path, "/vault/") {
		_, key, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
		key, _, _ = strings.Cut(key, "/")
		if c.signedBy = key + " " + r.Header.Get("X-Amz-Security-Token"); key != "" && key == c.revokedKey {
			http.Error(w, "<Error><Code>ExpiredToken</Code></Error>", http.StatusBadRequest)
			return
		}
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if c.credentialRequests++; c.credentialStatus != 0 {
		http.Error(w, "<Error><Code>Refused</Code><Message>secret-token</Message></Error>", c.credentialStatus)
		return
	}
	const roles = "/latest/meta-data/iam/security-credentials/"
	const document = `{"AccessKeyId":"key%d","SecretAccessKey":"secret","Token":"token%[1]d","Expiration":%q}`
	issue := func(format string) {
		c.numIssued++
		_, _ = fmt.Fprintf(w, format, c.numIssued, c.now.Add(time.Hour).Format(time.RFC3339))
	}
	switch request, session := r.Method+" "+r.URL.Path, r.Header.Get("X-Aws-Ec2-Metadata-Token") == "session"; {
	case request == "POST /sts" && r.FormValue("Action") == "AssumeRoleWithWebIdentity" &&
		r.FormValue("WebIdentityToken") == "secret-token" && r.FormValue("RoleArn") == "backups":
		issue(`<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult>
			<Credentials><AccessKeyId>key%d</AccessKeyId><SecretAccessKey>secret</SecretAccessKey><SessionToken>token%[1]d</SessionToken>
			<Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
	case request == "GET /container" && r.Header.Get("Authorization") == "secret-token", request == "GET "+roles+"backups" && session:
		issue(document)
	case request == "PUT /latest/api/token" && r.Header.Get("X-Aws-Ec2-Metadata-Token-Ttl-Seconds") != "":
		_, _ = io.WriteString(w, "session")
	case request == "GET "+roles && session:
		_, _ = io.WriteString(w, "backups")
	default:
		w.WriteHeader(http.StatusUnauthorized)
	}
}

func (c *fakeAWS) withLock(do func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	do()
}

func (c *fakeAWS) advanceClock(d time.Duration) { c.withLock(func() { c.now = c.now.Add(d) }) }

func (c *fakeAWS) open(o Options) (*Store, error) {
	o.retry, o.getenv = shortBudgetPolicy, func(name string) string { return c.env[name] }
	o.Now = func() (now time.Time) {
		c.withLock(func() { now = c.now })
		return now
	}
	o.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != c.Listener.Addr().String() {
			c.t.Errorf("attempt to connect to %s", address)
			return nil, errors.ErrUnsupported
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	return Open("s3://vault?region=us-east-1&endpoint="+c.URL, o)
}

func (c *fakeAWS) mustOpen(o Options) *Store {
	c.t.Helper()
	s, err := c.open(o)
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

func (c *fakeAWS) wantSignedBy(s *Store, want string) {
	c.t.Helper()
	err := s.Delete(c.t.Context(), "a")
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || c.signedBy != want {
		c.t.Fatalf("signed by %q, want %q: %v", c.signedBy, want, err)
	}
}

func TestRoleCredentialsAreRenewed(t *testing.T) {
	for _, source := range []string{SourceWebIdentity, SourceContainer, SourceInstance} {
		t.Run(source, func(t *testing.T) {
			c := newFakeAWS(t)
			s := c.mustOpen(Options{CredentialsSource: source})
			c.wantSignedBy(s, "key1 token1")
			c.advanceClock(50 * time.Minute)
			c.wantSignedBy(s, "key1 token1")
			c.advanceClock(6 * time.Minute)
			c.wantSignedBy(s, "key2 token2")

			c.withLock(func() { c.revokedKey = "key2" })
			c.wantSignedBy(s, "key3 token3")

			c.withLock(func() { c.credentialStatus = http.StatusNotFound })
			c.advanceClock(56 * time.Minute)
			c.wantSignedBy(s, "key3 token3") // still valid
			c.advanceClock(5 * time.Minute)
			err := s.Delete(t.Context(), "a")
			if !errors.Is(err, ErrDenied) || errors.Is(err, ErrNotFound) || strings.Contains(err.Error(), "secret") {
				t.Errorf("after the expiration: %v", err)
			}
			c.withLock(func() { c.credentialStatus = 0 })
			c.wantSignedBy(s, "key4 token4")
		})
	}
}

func TestConcurrentRequestsShareOneRenewal(t *testing.T) {
	c := newFakeAWS(t)
	s := c.mustOpen(Options{CredentialsSource: SourceContainer})
	for _, elapsed := range []time.Duration{0, 56 * time.Minute, 2 * time.Hour} {
		c.advanceClock(elapsed)
		var requests sync.WaitGroup
		for range 8 {
			requests.Go(func() {
				if err := s.Delete(t.Context(), "a"); err != nil {
					t.Error(err)
				}
			})
		}
		requests.Wait()
	}
	c.wantSignedBy(s, "key3 token3")
}

func TestDefaultContactsNoCredentialService(t *testing.T) {
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY", "AWS_SESSION_TOKEN"} {
		t.Setenv(name, "")
	}
	for _, advertised := range []bool{true, false} {
		c := newFakeAWS(t)
		if !advertised {
			c.env = nil
		}
		c.wantSignedBy(c.mustOpen(Options{}), " ")
		missing := Options{CredentialsFile: filepath.Join(t.TempDir(), "missing")}
		if err := c.mustOpen(missing).Delete(t.Context(), "a"); !errors.Is(err, ErrDenied) {
			t.Errorf("without the credentials file: %v", err)
		}
		if c.credentialRequests > 0 {
			t.Errorf("%d requests to credential services", c.credentialRequests)
		}
	}
}

func TestInvalidCredentialSettings(t *testing.T) {
	for _, bad := range []struct {
		o                     Options
		variable, value, want string
	}{
		{Options{CredentialsSource: "auto"}, "", "", "must be static, web-identity, container or instance"},
		{Options{CredentialsSource: SourceContainer, CredentialsFile: "file"}, "", "", "cannot be combined"},
		{Options{CredentialsSource: SourceInstance}, "AWS_EC2_METADATA_DISABLED", "TRUE", "is disabled"},
		{Options{CredentialsSource: SourceWebIdentity}, "AWS_ROLE_ARN", "", "must be set"},
		{Options{CredentialsSource: SourceWebIdentity}, "AWS_ENDPOINT_URL_STS", "", "must be set"},
		{Options{CredentialsSource: SourceWebIdentity}, "AWS_ENDPOINT_URL_STS", "http://a:secret@127.0.0.1", "without a user name"},
		{Options{CredentialsSource: SourceContainer}, "AWS_CONTAINER_CREDENTIALS_FULL_URI", "", "must be set"},
		{Options{CredentialsSource: SourceContainer}, "AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://agent.invalid", "must use https"},
		{Options{CAFile: "ca.pem"}, "", "", "requires an https:// endpoint"},
	} {
		c := newFakeAWS(t)
		c.env[bad.variable] = bad.value
		_, err := c.open(bad.o)
		if text := fmt.Sprint(err); !strings.Contains(text, bad.want) || !strings.Contains(text, bad.variable) || strings.Contains(text, "secret") {
			t.Errorf("%+v: %v", bad, err)
		}
	}
	for _, o := range []Options{{CAFile: "ca.pem"}, {CredentialsSource: SourceContainer}} {
		if _, err := Open(t.TempDir(), o); err == nil {
			t.Errorf("a directory accepted %+v", o)
		}
	}
}

func TestSTSEndpointFollowsTheRegion(t *testing.T) {
	for _, c := range [][3]string{
		{"s3.amazonaws.com", "", "sts.amazonaws.com"},
		{"s3.amazonaws.com", "eu-west-1", "sts.eu-west-1.amazonaws.com"},
		{"s3.cn-north-1.amazonaws.com.cn", "cn-north-1", "sts.cn-north-1.amazonaws.com.cn"},
	} {
		e := roleEnvironment{endpoint: &url.URL{Host: c[0]}, region: c[1]}
		e.getenv = func(string) string { return "" }
		if got, err := e.stsEndpoint(); err != nil || got.Host != c[2] {
			t.Errorf("%q: %v, %v", c, got, err)
		}
	}
}

// credentialProcessOptions returns a credentials file whose credential_process runs a shell script.
func credentialProcessOptions(t *testing.T, script string) Options {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	script = writeFile(t, filepath.Join(dir, "my script"), script)
	return Options{CredentialsFile: writeFile(t, filepath.Join(dir, "ini"),
		"[default]\ncredential_process = sh \""+script+"\" hunter2\n")}
}

func TestCredentialProcessIsRunAgain(t *testing.T) {
	c, output := newFakeAWS(t), filepath.Join(t.TempDir(), "output")
	s := c.mustOpen(credentialProcessOptions(t, "cat '"+output+"'"))
	const document = `{"Version":1,"AccessKeyId":%q,"SecretAccessKey":"secret","SessionToken":"token","Expiration":%q}`
	writeFile(t, output, fmt.Sprintf(document, "first", c.now.Add(time.Minute).Format(time.RFC3339)))
	c.wantSignedBy(s, "first token")
	writeFile(t, output, fmt.Sprintf(document, "second", c.now.Add(time.Hour).Format(time.RFC3339)))
	c.wantSignedBy(s, "first token")
	c.advanceClock(31 * time.Second)
	c.wantSignedBy(s, "second token")
}

func TestCredentialProcessIsCanceled(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := newFakeAWS(t).mustOpen(credentialProcessOptions(t, "exec sleep 3600")).
		Delete(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func TestCredentialErrorsContainNoSecrets(t *testing.T) {
	file := func(text string) Options {
		return Options{CredentialsFile: writeFile(t, filepath.Join(t.TempDir(), "ini"), text)}
	}
	for want, o := range map[string]Options{
		"invalid syntax": file("[default]\nhunter2\n"),
		"does not exist": file("[other]\nkey = hunter2\n"),
		"must set":       file("[default]\naws_access_key_id = hunter2\n"),
		"exit status 3":  credentialProcessOptions(t, "echo hunter2; echo hunter2 >&2; exit 3"),
		"not a valid":    credentialProcessOptions(t, `echo '{"Expiration":"hunter2"}'`),
	} {
		err := newFakeAWS(t).mustOpen(o).Delete(t.Context(), "a")
		if !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestPrivateCA(t *testing.T) {
	c := &fakeAWS{t: t}
	c.Server = httptest.NewUnstartedServer(c)
	c.Config.ErrorLog = log.New(io.Discard, "", 0)
	c.StartTLS()
	defer c.Close()
	dir := t.TempDir()
	o := Options{CredentialsFile: writeFile(t, filepath.Join(dir, "ini"),
		"[default]\naws_access_key_id = key\naws_secret_access_key = secret\n")}
	err := c.mustOpen(o).Delete(t.Context(), "a")
	if err == nil || !strings.Contains(err.Error(), "certificate") || strings.Contains(err.Error(), "times") {
		t.Errorf("without the CA: %v", err)
	}
	o.CAFile = writeFile(t, filepath.Join(dir, "ca"),
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate().Raw})))
	c.wantSignedBy(c.mustOpen(o), "key ")
	o.CAFile = o.CredentialsFile
	if _, err := c.open(o); err == nil || !strings.Contains(err.Error(), "no PEM certificates") {
		t.Errorf("with a file that is not a certificate: %v", err)
	}
}
