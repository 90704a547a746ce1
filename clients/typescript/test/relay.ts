import { once } from "node:events";
import { type AddressInfo, type Socket, connect, createServer } from "node:net";

/** A TCP relay in front of one node. It stands for a load balancer, and for a network that loses responses. */
export class Relay implements Disposable {
  /** Where new connections go. */
  target: string;
  /** Discards all that the node sends. */
  isMuted = false;
  /** Closes new connections at once. */
  isRefusing = false;
  /** Breaks all connections once the node has sent this much more. */
  bytesUntilCut = Infinity;
  /** Sees each chunk of the client before the node does. Returning `false` discards it. */
  onRequest: (chunk: Buffer) => boolean = () => true;
  readonly #server = createServer({ noDelay: true }, (client) => this.#relay(client));
  readonly #sockets = new Set<Socket>();

  private constructor(target: string) {
    this.target = target;
  }

  static async start(target: string): Promise<Relay> {
    const relay = new Relay(target);
    await once(relay.#server.listen(0, target.split(":")[0]), "listening");
    return relay;
  }

  get address(): string {
    const { address, port } = this.#server.address() as AddressInfo;
    return `${address}:${port}`;
  }

  /** Breaks all connections. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Breaks all connections, and passes the next ones on unchanged. */
  reset(): void {
    this.cut();
    this.isMuted = false;
    this.isRefusing = false;
    this.bytesUntilCut = Infinity;
    this.onRequest = () => true;
  }

  [Symbol.dispose](): void {
    this.#server.close();
    this.cut();
  }

  #relay(client: Socket): void {
    if (this.isRefusing) return void client.destroy();
    const [host, port] = this.target.split(":");
    const node = connect({ host, port: Number(port), noDelay: true });
    client.on("data", (chunk: Buffer) => this.onRequest(chunk) && node.write(chunk));
    node.on("data", (chunk: Buffer) => {
      if (!this.isMuted) client.write(chunk);
      if ((this.bytesUntilCut -= chunk.length) <= 0) this.reset();
    });
    for (const socket of [client, node]) {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.on("close", () => {
        this.#sockets.delete(socket);
        client.destroy();
        node.destroy();
      });
    }
  }
}
