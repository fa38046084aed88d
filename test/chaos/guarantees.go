package chaos

import (
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/workload"
)

// workloadProfiles holds the standard workload profiles, plus two whose clients use session tokens.
var workloadProfiles = slices.Concat(workload.Profiles, []workload.Profile{
	{Bucket: workload.SiblingsBucket, R: 1, W: 1, Tokens: sessionTokens{}},
	{Bucket: workload.LWWBucket, R: 1, W: 2, Tokens: sessionTokens{}},
})

// sessionTokens implements workload.TokenSource.
type sessionTokens struct{}

func (sessionTokens) NewToken(c *client.Client) client.CallOption {
	return client.InSession(c.NewSession())
}
