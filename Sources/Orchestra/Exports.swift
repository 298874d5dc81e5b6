// Applications import this module. It re-exports the public API of the modules below.

@_exported public import OrchestraAgents
@_exported public import OrchestraAvro
@_exported public import OrchestraCLI
@_exported public import OrchestraClient
@_exported public import OrchestraCore
@_exported public import OrchestraEvaluations
@_exported public import OrchestraGateway
@_exported public import OrchestraGrains
@_exported public import OrchestraKernel
@_exported public import OrchestraKnowledge
@_exported public import OrchestraModels
@_exported public import OrchestraNode
@_exported public import OrchestraOperations
@_exported public import OrchestraRecords
@_exported public import OrchestraSessions
@_exported public import OrchestraTeams
@_exported public import OrchestraWorkflows
