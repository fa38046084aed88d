package doctor

import (
	"fmt"

	"github.com/starling-db/starling/client"
)

// maxTokenFindings limits the expiring tokens that get a finding of their own.
const maxTokenFindings = 3

// expiringTokenFindings reports the tokens and access keys that are in use and about to expire.
func expiringTokenFindings(s *client.Status) (findings []Finding) {
	for i, t := range s.ExpiringTokens {
		if i == maxTokenFindings {
			return append(findings, Finding{
				State:   StateWarn,
				Message: fmt.Sprintf("more tokens that are in use expire within a week (%d)", len(s.ExpiringTokens)-i),
				Help:    "to list them, run starling status -o json",
			})
		}
		subject, command := "a token", "starling user token"
		if t.AccessKey {
			subject, command = "an access key", "starling user key"
		}
		help := "to see its user and ID, run starling doctor with the admin permission"
		if t.User != "" {
			subject += " of user " + t.User
			help = "give the application a new one (" + command + " " + quoteArgs(t.User) + "), then revoke " + t.ID
		}
		f := expiryFinding(subject+" is in use and", t.Expires, s.Time)
		f.Help = help
		findings = append(findings, f)
	}
	return findings
}
