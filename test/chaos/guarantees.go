package chaos

import (
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/workload"
)

// profiles holds the standard workload profiles, plus two whose clients use session tokens.
var profiles = slices.Concat(workload.Profiles, []workload.Profile{
	{Bucket: workload.Siblings, R: 1, W: 1, Tokens: sessionTokens{}},
	{Bucket: workload.LWW, R: 1, W: 2, Tokens: sessionTokens{}},
})

// sessionTokens implements workload.TokenSource.
type sessionTokens struct{}

func (sessionTokens) NewToken(c *client.Client) client.CallOption {
	return client.InSession(c.NewSession())
}
