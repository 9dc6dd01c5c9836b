// Asks DNS for an instance before each request. The arguments are the DNS servers. It ends when its input is closed.
package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

func main() {
	servers := os.Args[1:]
	var next atomic.Uint64
	// The resolver calls this for each attempt, so a second attempt asks another node.
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		server := servers[next.Add(1)%uint64(len(servers))]
		return (&net.Dialer{}).DialContext(ctx, network, server)
	}
	resolver := &net.Resolver{PreferGo: true, Dial: dial}
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	for ; ; time.Sleep(20 * time.Millisecond) {
		answer, err := request(resolver, client)
		if err != nil {
			fmt.Println("failed", strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			fmt.Println("ok", answer)
		}
	}
}

func request(resolver *net.Resolver, client *http.Client) (string, error) {
	// Go waits 5 s for an answer. If a node is killed while it has the question, the second attempt needs more time.
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	_, records, err := resolver.LookupSRV(ctx, "orders", "tcp", "service.nacos.")
	if err != nil {
		return "", err
	}
	hosts, err := resolver.LookupHost(ctx, records[0].Target)
	if err != nil {
		return "", err
	}
	response, err := client.Get(fmt.Sprintf("http://%s:%d/", hosts[0], records[0].Port))
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}
