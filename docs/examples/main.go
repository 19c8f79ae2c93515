// Registers as "web", and watches that service. Run it with: go build main.go && ./main
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

const (
	api     = "http://127.0.0.1:8500/v1"
	watch   = "/health/service/web?passing&stale&wait=1m&index="
	service = `{"Name": "web", "Port": 8080,
        "Check": {"TCP": ":8080", "Interval": "1s"}}`
)

var client = http.Client{Timeout: 90 * time.Second}

// send returns the response's body, and the index for the next blocking query.
func send(ctx context.Context, method, path, body string) ([]byte, string, error) {
	reader := strings.NewReader(body)
	request, err := http.NewRequestWithContext(ctx, method, api+path, reader)
	if err != nil {
		return nil, "", err
	}
	request.Header.Set("X-Consul-Token", os.Getenv("CONSUL_HTTP_TOKEN"))
	response, err := client.Do(request)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, content)
	}
	return content, response.Header.Get("X-Consul-Index"), err
}

func registerAndWatch(ctx context.Context) error {
	_, _, err := send(ctx, "PUT", "/agent/service/register", service)
	if err != nil {
		return err
	}
	for index := "0"; ; {
		content, next, err := send(ctx, "GET", watch+index, "")
		if err != nil {
			return err
		}
		var instances []struct{ Service struct{ Port int } }
		if err := json.Unmarshal(content, &instances); err != nil {
			return err
		}
		fmt.Println("healthy instances:", len(instances))
		index = next
	}
}

func main() {
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "hello")
	})
	go func() { log.Fatal(http.ListenAndServe(":8080", nil)) }()

	background := context.Background()
	ctx, stop := signal.NotifyContext(background, os.Interrupt, syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		log.Print(registerAndWatch(ctx))
		time.Sleep(time.Second)
	}
	_, _, err := send(background, "PUT", "/agent/service/deregister/web", "")
	if err != nil {
		log.Print(err)
	}
	time.Sleep(5 * time.Second)
}
