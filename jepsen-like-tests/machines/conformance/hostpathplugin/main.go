// The tests of devices run their driver in the test process, and expect this program on each node to relay the kubelet's
// connections to it. Only that relay is implemented; this is no CSI driver.
package main

import (
	"flag"
	"io"
	"log"
	"net"
	"os"
	"strings"
)

func main() {
	socket := flag.String("endpoint", "", "the Unix socket to which the kubelet connects")
	address := flag.String("proxy-endpoint", "", "the tcp:// address to which the test connects")
	flag.Int("v", 0, "ignored")
	flag.Parse()
	// An earlier relay may have left its socket. Listen reports any other problem.
	_ = os.Remove(*socket)
	tests := must(net.Listen("tcp", strings.TrimPrefix(*address, "tcp://")))
	kubelets := must(net.Listen("unix", *socket))
	for {
		kubelet, test := must(kubelets.Accept()), must(tests.Accept())
		go relay(kubelet, test)
		go relay(test, kubelet)
	}
}

func relay(from, to net.Conn) {
	defer to.Close()
	if _, err := io.Copy(to, from); err != nil {
		log.Print(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
