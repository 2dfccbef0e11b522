"""A pytest plug-in that runs kazoo's suite on the cluster under test."""

import control
from kazoo.testing import harness


class Member:
    def __init__(self, index: int) -> None:
        self.index = index
        self.address = control.HOSTS[index]
        self.running = True

    def run(self) -> None:
        if not self.running:
            control.start(self.index)
            self.running = True

    def stop(self) -> None:
        if self.running:
            control.kill(self.index)
            self.running = False


class Cluster(list[Member]):
    def start(self) -> None:
        for member in self:
            member.run()

    def terminate(self) -> None:
        """The suite calls this after each class. Every test has its own chroot, so the members can stay."""

    def get_logs(self) -> list[str]:
        return []


CLUSTER = Cluster(Member(index) for index in range(len(control.HOSTS)))
harness.get_global_cluster = lambda: CLUSTER
