// A service that registers with Consul's Go library, and calls other services.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"github.com/hashicorp/consul/api"
)

func main() {
	name := flag.String("name", "stock", "name of the service")
	port := flag.Int("port", 8080, "port to listen on")
	flag.Parse()
	if err := run(*name, *port); err != nil {
		log.Fatal(err)
	}
}

// run registers the service, and serves until SIGINT or SIGTERM.
func run(name string, port int) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	host, err := os.Hostname()
	if err != nil {
		return err
	}
	client, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		return err
	}
	http.HandleFunc("GET /host", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, host) })
	http.HandleFunc("GET /call/{service}", func(w http.ResponseWriter, r *http.Request) { call(client, w, r) })
	server := &http.Server{Addr: fmt.Sprintf(":%d", port)}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()

	service := &api.AgentServiceRegistration{
		ID:    fmt.Sprintf("%s-%d", name, port),
		Name:  name,
		Port:  port,
		Check: &api.AgentServiceCheck{HTTP: fmt.Sprintf("http://localhost:%d/host", port), Interval: "1s"},
	}
	if err := client.Agent().ServiceRegister(service); err != nil {
		return fmt.Errorf("registering: %w", err)
	}
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	return errors.Join(err, client.Agent().ServiceDeregister(service.ID), server.Shutdown(context.Background()))
}

// call responds with the page /host of one instance of a service. It tries no second one.
func call(client *api.Client, w http.ResponseWriter, r *http.Request) {
	address, err := pick(r.Context(), client, r.PathValue("service"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	proxy := httputil.ReverseProxy{Rewrite: func(request *httputil.ProxyRequest) {
		request.Out.URL = &url.URL{Scheme: "http", Host: address, Path: "/host"}
	}}
	proxy.ServeHTTP(w, r)
}

// pick returns the host and port of a random healthy instance.
func pick(ctx context.Context, client *api.Client, service string) (string, error) {
	options := &api.QueryOptions{UseCache: true}
	entries, _, err := client.Health().Service(service, "", true, options.WithContext(ctx))
	if err != nil {
		return "", fmt.Errorf("looking up %s: %w", service, err)
	}
	if len(entries) == 0 {
		return "", fmt.Errorf("%s has no healthy instance", service)
	}
	entry := entries[rand.IntN(len(entries))]
	return net.JoinHostPort(cmp.Or(entry.Service.Address, entry.Node.Address), strconv.Itoa(entry.Service.Port)), nil
}
