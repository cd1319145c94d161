// Package login configures franz-go for the login under test.
package login

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// Options are for TLS and SCRAM-SHA-512. CLIENT_SECURITY has the settings in librdkafka's names.
func Options() []kgo.Opt {
	text := os.Getenv("CLIENT_SECURITY")
	if text == "" {
		return nil
	}
	var login map[string]string
	if err := json.Unmarshal([]byte(text), &login); err != nil {
		panic(err)
	}
	authority, err := os.ReadFile(login["ssl.ca.location"])
	if err != nil {
		panic(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	user := scram.Auth{User: login["sasl.username"], Pass: login["sasl.password"]}
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(user.AsSha512Mechanism())}
}
