package sigv4

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
)

var noon = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// signedRequests returns raw requests that botocore 1.29 signed at noon, with the access key ID "KEY"
// and the secret "secret".
func signedRequests(t testing.TB) (byName map[string]string) {
	raw, err := os.ReadFile("testdata/requests.json")
	if err := errors.Join(err, json.Unmarshal(raw, &byName)); err != nil {
		t.Fatal(err)
	}
	return byName
}

var errNotHTTP = errors.New("not an HTTP request")

// verifyRawRequest checks a raw request as a server does.
func verifyRawRequest(raw, secret string, now time.Time) (keyID string, err error) {
	r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(raw)))
	if err != nil {
		return "", errNotHTTP
	}
	s, err := Parse(r, now)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return "", errNotHTTP
	}
	return s.KeyID, s.Verify(secret, body)
}

func TestSignedRequests(t *testing.T) {
	for name, raw := range signedRequests(t) {
		var want error
		if name == "unsigned payload" {
			want = ErrInvalid
		}
		if id, err := verifyRawRequest(raw, "secret", noon); id != "KEY" || !errors.Is(err, want) {
			t.Errorf("%s: got key %q and %v, want %v", name, id, err, want)
		}
	}
}

func TestAlteredRequests(t *testing.T) {
	raw := signedRequests(t)["plain"]
	for _, c := range []struct {
		old, new string
		want     error
		message  string
	}{
		{", ", ",", nil, ""},
		{"Host:", "Via: proxy\r\nHost:", nil, ""},
		{"Authorization:", "Other:", ErrUnsigned, "no Authorization"},
		{algorithm, "Bearer", ErrIncomplete, "starts with"},
		{"\r\n\r\n", "\r\nAuthorization: x\r\n\r\n", ErrIncomplete, "one Authorization"},
		{"KEY", strings.Repeat("K", maxAuthorizationBytes), ErrIncomplete, "at most"},
		{"KEY", "", ErrIncomplete, "Credential"},
		{"/us-east-1", "", ErrIncomplete, "Credential"},
		{"Signature=", "Signature=0, Signature=", ErrIncomplete, "exactly"},
		{"Signature=", "Signature=00", ErrIncomplete, "64"},
		{"host;", "", ErrIncomplete, "must include"},
		{";x-amz-target", "", ErrIncomplete, "must include"},
		{"host;", "host;host;", ErrIncomplete, "distinct"},
		{"host;", "hOst;host;", ErrIncomplete, "lowercase"},
		{"X-Amz-Date:", "Other:", ErrIncomplete, "X-Amz-Date"},
		{"POST /", "POST /?%", ErrIncomplete, "query"},
		{"/dynamodb/", "/s3/", ErrInvalid, "scope"},
		{"/20260501/", "/20260430/", ErrInvalid, "scope"},
		{"X-Amz-Target:", "Other:", ErrInvalid, "missing"},
		{"us-east-1", "us-east-2", ErrInvalid, "not match"},
		{"T120000Z", "T120001Z", ErrInvalid, "not match"},
		{"POST", "PUT", ErrInvalid, "not match"},
		{"POST /", "POST /a", ErrInvalid, "not match"},
		{"POST /", "POST /?a", ErrInvalid, "not match"},
		{":8000", ":8001", ErrInvalid, "not match"},
		{"ListTables", "DeleteTable", ErrInvalid, "not match"},
		{"\r\n\r\n", "\r\nX-Amz-Target: x\r\n\r\n", ErrInvalid, "not match"},
		{"{}", "[]", ErrInvalid, "not match"},
	} {
		_, err := verifyRawRequest(strings.ReplaceAll(raw, c.old, c.new), "secret", noon)
		if !errors.Is(err, c.want) || err != nil && !strings.Contains(err.Error(), c.message) {
			t.Errorf("%q replaced by %.40q: got %v, want %v with %q", c.old, c.new, err, c.want, c.message)
		}
	}
}

func TestClockSkew(t *testing.T) {
	raw := signedRequests(t)["plain"]
	for offset, want := range map[time.Duration]string{
		maxSkew: "", -maxSkew: "",
		maxSkew + time.Second: "Signature expired: 20260501T120000Z is now earlier than " +
			"20260501T120001Z (20260501T121501Z - 15 min.)",
		-maxSkew - time.Second: "Signature not yet current: 20260501T120000Z is still later than " +
			"20260501T115959Z (20260501T114459Z + 15 min.)",
	} {
		_, err := verifyRawRequest(raw, "secret", noon.Add(offset).In(time.FixedZone("east", 3600)))
		if errors.Is(err, ErrInvalid) != (want != "") || err != nil && err.Error() != want {
			t.Errorf("offset %v: got %v, want %q", offset, err, want)
		}
	}
}

// FuzzParse checks that every request fails with a short, classified error if the secret is wrong.
func FuzzParse(f *testing.F) {
	for _, raw := range signedRequests(f) {
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw string) {
		_, err := verifyRawRequest(raw, "another secret", noon)
		for _, sentinel := range []error{errNotHTTP, ErrUnsigned, ErrIncomplete, ErrInvalid} {
			if errors.Is(err, sentinel) && len(err.Error()) < 2<<10 {
				return
			}
		}
		t.Errorf("unexpected result: %v", err)
	})
}
