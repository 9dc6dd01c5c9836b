// Runs instances of the service `orders`, and registers them at Roster. The arguments are the addresses of the nodes. Without any,
// somebody else registers them.
//
// Each line on stdin is the wanted number of instances. New ones start, and the oldest ones leave. Then the program prints `RUNNING` and
// the ports of all instances.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"roster/tests/system/discovery/xds/text"
)

const (
	drain = time.Second            // how long an instance still answers after it is deregistered
	limit = 20 * time.Second       // for a change at Roster, with all attempts
	pause = 100 * time.Millisecond // between two attempts
)

type instance struct {
	port   string
	server *grpc.Server
}

func main() {
	var running []instance
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		wanted, err := strconv.Atoi(input.Text())
		if err != nil {
			log.Fatal(err)
		}
		leaving := max(0, len(running)-wanted)
		each(running[:leaving], instance.leave)
		running = running[leaving:]
		starting := make([]instance, wanted-len(running))
		for i := range starting {
			starting[i] = start()
		}
		each(starting, instance.register)
		running = append(running, starting...)
		ports := make([]string, len(running))
		for i, one := range running {
			ports[i] = one.port
		}
		fmt.Println("RUNNING", strings.Join(ports, " "))
	}
}

// each does the same with all instances at the same time.
func each(instances []instance, act func(instance)) {
	var all sync.WaitGroup
	for _, one := range instances {
		all.Go(func() { act(one) })
	}
	all.Wait()
}

// start runs an instance that answers each call with its port.
func start() instance {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	answer := func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(new(string)); err != nil {
			return err
		}
		return stream.SendMsg(&port)
	}
	server := grpc.NewServer(grpc.ForceServerCodec(text.Codec{}), grpc.UnknownServiceHandler(answer))
	go server.Serve(listener)
	return instance{port, server}
}

func (one instance) register() { one.tell(http.MethodPost) }

// leave ends the instance as a careful operator would: it still answers until all clients know.
func (one instance) leave() {
	one.tell(http.MethodDelete)
	time.Sleep(drain)
	one.server.GracefulStop()
}

// tell changes the registration. It tries the nodes in turn, because some may be down.
func (one instance) tell(method string) {
	nodes := os.Args[1:]
	if len(nodes) == 0 {
		return
	}
	err := errors.New("no node")
	for attempt, end := 0, time.Now().Add(limit); time.Now().Before(end); attempt++ {
		if err = one.ask(method, nodes[attempt%len(nodes)]); err == nil {
			return
		}
		time.Sleep(pause)
	}
	log.Fatalf("%s of port %s: %v", method, one.port, err)
}

func (one instance) ask(method, node string) error {
	query := "serviceName=orders&ephemeral=false&ip=127.0.0.1&port=" + one.port
	request, err := http.NewRequest(method, "http://"+node+"/nacos/v1/ns/instance?"+query, nil)
	if err != nil {
		return err
	}
	client := http.Client{Timeout: 5 * time.Second}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}
