"""Whatever mounts a local volume runs on its home node, or waits. Only a command changes the home.

A record names the home. That node has a label, which a constraint of each function requires. So
the swarm enforces the rule, also without a controller, and a new home needs no new service spec.

record        the stored records of volumes and moves
driver        a volume's driver and options (pure)
rule          which nodes get a label, and why a service has to wait (pure)
store         reads and writes records and labels
first_home    chooses the home of a volume without a record (pure)
claim         gives a service's volumes their homes, and its spec their constraints
guard         an idle task on each node, which keeps volumes in use and identifies them
keeper        makes labels, constraints and guards match the records
removal       waits until nodes have released the volumes of removed services
survey        finds out which nodes have a volume
"""
