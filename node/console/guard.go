package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

const (
	// requestTimeout is the timeout for handling a request. It is shorter than the HTTP server's.
	requestTimeout = 10 * time.Second
	cookieName     = "__Host-starling"
)

// securityHeaders are set on every response. They restrict pages to the styles and scripts in the
// static directory, and allow forms to be submitted only to this node.
var securityHeaders = map[string]string{
	"Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; " +
		"connect-src 'self'; form-action 'self'; " +
		"frame-ancestors 'none'; base-uri 'none'",
	"X-Content-Type-Options":       "nosniff",
	"X-Frame-Options":              "DENY",
	"Referrer-Policy":              "same-origin", // with no-referrer, a posted form has the origin "null"
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Cache-Control":                "no-store",
}

// securityMiddleware sets the security headers, validates the host name, applies the request
// timeout, and passes the login token on to cluster calls.
func (c *console) securityMiddleware(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range securityHeaders {
			w.Header().Set(name, value)
		}
		if !c.IsEncrypted(r.Context()) && !nodehttp.IsAllowedHost(r.Host, c.Hosts) {
			http.Error(w,
				"Unrecognized host name "+r.Host+". Open the console using the node's IP address, or enable TLS.",
				http.StatusMisdirectedRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		token := r.Header.Get("Authorization")
		if cookie, err := r.Cookie(cookieName); err == nil && token == "" {
			token = "Bearer " + cookie.Value
		}
		if token != "" {
			ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", token)) // as in a gRPC call
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// isUnauthenticated reports whether a call failed because the caller is not authenticated.
func isUnauthenticated(err error) bool {
	e, is := errors.AsType[*client.Error](err)
	return is && e.Code == codes.Unauthenticated
}

// loginForm is the data of the login page. To is the path to redirect to after the login, Problem
// is the error of the last attempt, and Private is true if the connection uses TLS.
type loginForm struct {
	To, User, Problem string
	Private           bool
}

func (c *console) loginPage(w http.ResponseWriter, r *http.Request) {
	c.render(w, r, http.StatusOK, pageLayout{
		Title: "Log in", Bare: true,
		Body: loginForm{To: safeRedirectPath(r.FormValue("to")), Private: c.IsEncrypted(r.Context())},
	}, "login")
}

func (c *console) login(w http.ResponseWriter, r *http.Request) {
	form := loginForm{To: safeRedirectPath(r.FormValue("to")), User: r.PostFormValue("user"),
		Private: c.IsEncrypted(r.Context())}
	ctx := metadata.NewIncomingContext(r.Context(), nil) // an expired token must not block the login
	token, err := c.Cluster.Login(ctx, form.User, r.PostFormValue("password"))
	if err != nil {
		form.Problem = errorMessage(err)
		c.render(w, r, httpStatus(err), pageLayout{Title: "Log in", Bare: true, Body: form}, "login")
		return
	}
	http.SetCookie(w, sessionCookie(token.Text(), token.Expires))
	http.Redirect(w, r, form.To, http.StatusSeeOther)
}

func (c *console) logout(w http.ResponseWriter, r *http.Request) {
	http.SetCookie(w, sessionCookie("", time.Unix(1, 0)))
	http.Redirect(w, r, "/login", http.StatusSeeOther)
}

// sessionCookie returns the session cookie for a token. It is always Secure, because logins require
// TLS.
func sessionCookie(token string, until time.Time) *http.Cookie {
	return &http.Cookie{
		Name: cookieName, Value: token, Expires: until, Path: "/", Secure: true, HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
	}
}

// safeRedirectPath returns its argument if that is a path within the console, and "/" otherwise.
// This prevents open redirects.
func safeRedirectPath(to string) string {
	u, err := url.Parse(to)
	if err != nil || u.IsAbs() || u.Host != "" || !strings.HasPrefix(u.Path, "/") ||
		strings.HasPrefix(u.Path, "//") || strings.Contains(to, "\\") {
		return "/"
	}
	return u.RequestURI()
}

// errorMessage returns the message of an error, without the operation name that the client adds.
func errorMessage(err error) string {
	if e, is := errors.AsType[*client.Error](err); is && e.Message != "" {
		return e.Message
	}
	return err.Error()
}
