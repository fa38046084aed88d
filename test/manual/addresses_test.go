//go:build unix

package manual

import (
	"regexp"
	"strings"
	"testing"
)

var (
	// address matches an S3 location, the start of another URL, an IP address, or a host with a node's port.
	address  = regexp.MustCompile(`s3://\S+|https?://[\w.-]+|\b\d+(\.\d+){3}\b|[\w.-]+:740\d\b`)
	loopback = regexp.MustCompile(`^(s3://\S+\?endpoint=)?(https?://)?127(\.\d+){3}\b`)
	// awsClient matches the start of a call that goes to Amazon unless its line names an endpoint.
	awsClient = regexp.MustCompile(`\baws .*|boto3\.(client|resource)\(.*`)
)

// outsideAddress returns an address in an example that is not on this machine, or "".
func outsideAddress(code string) string {
	for _, a := range address.FindAllString(code, -1) {
		if !loopback.MatchString(a) {
			return a
		}
	}
	for _, call := range awsClient.FindAllString(code, -1) {
		if !strings.Contains(call, "endpoint") {
			return "Amazon's endpoint"
		}
	}
	return ""
}

func TestOutsideAddress(t *testing.T) {
	for code, want := range map[string]string{
		"curl http://127.0.0.1:1234/v1":                    "",
		"init 's3://b/p?endpoint=https://127.0.0.1:1234'":  "",
		"--join 127.1.2.1:7402,127.1.2.2:7402":             "",
		"aws --endpoint-url http://127.0.0.1:1234 s3 sync": "",
		"curl https://db.example/v1":                       "https://db.example",
		"init s3://b/p --key k":                            "s3://b/p",
		"init s3://b/p?endpoint=https://store.example":     "s3://b/p?endpoint=https://store.example",
		"--join 127.0.0.1:7402,192.0.2.1:7402":             "192.0.2.1",
		"--addr eu1:7400":                                  "eu1:7400",
		"aws dynamodb scan":                                "Amazon's endpoint",
		`boto3.client("dynamodb")`:                         "Amazon's endpoint",
	} {
		if got := outsideAddress(code); got != want {
			t.Errorf("outsideAddress(%q) = %q, want %q", code, got, want)
		}
	}
}
