package requests

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// SignDynamoDB adds the headers of an operation to r. service is DynamoDB or DynamoDBStreams.
func SignDynamoDB(r *http.Request, service, operation, body, keyID, secret string) {
	const signed = "host;x-amz-date;x-amz-target"
	target := service + "_20120810." + operation
	now := time.Now().UTC().Format("20060102T150405Z")
	scope := now[:8] + "/local/dynamodb/aws4_request"
	canonical := fmt.Appendf(nil, "POST\n/\n\nhost:%s\nx-amz-date:%s\nx-amz-target:%s\n\n%s\n%x",
		r.Host, now, target, signed, sha256.Sum256([]byte(body)))
	stringToSign := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256(canonical))
	mac := []byte("AWS4" + secret)
	for _, text := range append(strings.Split(scope, "/"), stringToSign) {
		h := hmac.New(sha256.New, mac)
		h.Write([]byte(text))
		mac = h.Sum(nil)
	}
	r.Header.Set("X-Amz-Date", now)
	r.Header.Set("X-Amz-Target", target)
	r.Header.Set("Authorization",
		fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", keyID, scope, signed, mac))
}
