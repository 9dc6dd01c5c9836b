// Calls a gRPC service again and again, and prints the result of each call. ../../README.md describes the arguments.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/xds"

	"roster/tests/system/discovery/xds/text"
)

func main() {
	connection, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(text.Codec{})), grpc.WithDisableRetry())
	if err != nil {
		log.Fatal(err)
	}
	calls, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for range calls {
		start := time.Now()
		port, err := call(connection)
		took := time.Since(start).Milliseconds()
		if err != nil {
			fmt.Println("FAILED", took, err)
		} else {
			fmt.Println("CALLED", took, port)
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func call(connection *grpc.ClientConn) (port string, err error) {
	limited, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	err = connection.Invoke(limited, "/shop.Orders/Place", new(string), &port)
	return port, err
}
