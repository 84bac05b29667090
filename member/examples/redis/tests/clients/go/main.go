// Calls the server at HOST PORT with go-redis's default settings.
package main

import (
	"context"
	"errors"
	"log"
	"net"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2])})
	if err := client.Set(ctx, "go", 1, 15*time.Minute).Err(); err != nil {
		log.Fatal(err)
	}
	if sum, err := client.Incr(ctx, "go").Result(); sum != 2 {
		log.Fatal("INCR returns ", sum, err)
	}
	if err := client.Get(ctx, "missing").Err(); !errors.Is(err, redis.Nil) {
		log.Fatal("GET of a missing key returns ", err)
	}
}
