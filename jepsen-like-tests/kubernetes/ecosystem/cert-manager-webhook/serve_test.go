// Starts cert-manager's own webhook server, and serves until it is killed. This is a test because
// the published module exports the server to tests alone.
package webhook

import (
	"flag"
	"testing"

	"github.com/cert-manager/cert-manager/pkg/webhook/server"
	webhook "github.com/cert-manager/cert-manager/test/webhook"
)

var port = flag.Int("port", 0, "the port; the server's own flags follow behind --")

func TestServe(t *testing.T) {
	webhook.StartWebhookServer(t, flag.Args(), func(s *server.Server) { s.ListenAddr = *port })
	<-t.Context().Done()
}
