// Like lookups.c, with Go's own resolver.
package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"
)

func lookUp(pattern string) {
	for count := 0; ; count++ {
		_, err := net.LookupHost(strings.Replace(pattern, "*", fmt.Sprintf("go%d-%d", os.Getpid(), count), 1))
		var failure *net.DNSError
		switch {
		case err == nil:
			fmt.Println(pattern, "found")
		case errors.As(err, &failure) && failure.IsNotFound:
			fmt.Println(pattern, "denied")
		default:
			fmt.Println(pattern, "failed")
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func main() {
	for _, pattern := range os.Args[1:] {
		go lookUp(pattern)
	}
	select {}
}
