// Prints the kind of a node's first block event.
import { follow } from '@ledgerd/feed'

for await (const event of follow(process.argv[2], { filters: [{ kind: 'block' }], start: 'earliest' })) {
  console.log(event.kind)
  break
}
