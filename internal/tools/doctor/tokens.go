package doctor

import (
	"fmt"

	"github.com/starling-db/starling/client"
)

// maxTokenFindings limits the expiring tokens that get a finding of their own.
const maxTokenFindings = 3

// expiringTokenFindings reports the tokens, access keys and client certificates that are in use and about to expire.
func expiringTokenFindings(s *client.Status) (findings []Finding) {
	for i, t := range s.ExpiringTokens {
		if i == maxTokenFindings {
			return append(findings, Finding{
				State:   StateWarn,
				Message: fmt.Sprintf("more credentials that are in use expire soon (%d)", len(s.ExpiringTokens)-i),
				Help:    "to list them, run starling status -o json",
			})
		}
		subject, help := describeCredential(t)
		if t.User == "" {
			help = "to see its user, run starling doctor with the admin permission"
		} else {
			subject += " of user " + t.User
		}
		f := expiryFinding(subject+" is in use and", t.Expires, s.Time)
		f.Help = help
		findings = append(findings, f)
	}
	return findings
}

// describeCredential returns the kind of a credential, and how to replace it.
func describeCredential(t client.ExpiringToken) (kind, help string) {
	replace := func(command string) string {
		return "give the application a new one (" + command + " " + quoteArgs(t.User) + ")"
	}
	switch {
	case t.Certificate && t.User == "admin":
		return "a certificate", "run starling setup DIR --renew, or starling cert client --out NEW_DIR admin, and replace every copy"
	case t.Certificate:
		return "a certificate", replace("starling cert client --out NEW_DIR")
	case t.AccessKey:
		return "an access key", replace("starling user key") + ", then revoke " + quoteArgs(t.ID)
	}
	return "a token", replace("starling user token") + ", then revoke " + quoteArgs(t.ID)
}
