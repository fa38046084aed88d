package client

import (
	"time"

	"github.com/starling-db/starling/internal/security/secret"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// AsAccessKey makes [Client.CreateToken] issue an access key for the DynamoDB API instead of a bearer
// token. [Token.AccessKey] returns the key, and [Token.Text] is empty.
func AsAccessKey() CallOption { return func(o *callOptions) { o.asAccessKey = true } }

// AccessKey returns the credentials for an AWS SDK. Both are empty unless the token was created with
// [AsAccessKey].
func (t Token) AccessKey() (accessKeyID, secretAccessKey string) {
	return t.accessKeyID, t.secretAccessKey.Reveal()
}

// accessKeyFromProto converts the reply to a request for an access key.
func accessKeyFromProto(reply *pb.CreateTokenResponse) Token {
	return Token{
		Expires: time.UnixMilli(reply.ExpiresMs), ID: reply.Id,
		accessKeyID: reply.AccessKeyId, secretAccessKey: secret.New(reply.SecretAccessKey),
	}
}
